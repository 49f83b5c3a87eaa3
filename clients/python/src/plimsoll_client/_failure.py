"""Describes a handler's exception in the 256 bytes that the broker keeps as its error, and at length as its trace."""

import os
import traceback

BYTES_MAX = 256
STACK_MAX = 80
LINE_MAX = 500
# More than the broker keeps of each end, so that it marks the cut.
END_MAX = 8 << 10
JOINT = "; caused by "


def describe(error: BaseException) -> str:
    """The exception, its causes, and the innermost frames. A long text does not crowd out the others."""
    try:
        causes = _causes(error)
        stack = _stack(error)
    except Exception:
        causes, stack = [error], ""
    del causes[2:-1]
    texts = [f"{type(one).__name__}: {text_of(one)}".removesuffix(": ") for one in causes]
    room = BYTES_MAX - len(stack.encode()) - len(JOINT) * (len(texts) - 1)
    for done, index in enumerate(sorted(range(len(texts)), key=lambda index: len(texts[index]))):
        texts[index] = cut(texts[index], room // (len(texts) - done))
        room -= len(texts[index].encode())
    return JOINT.join(texts) + stack


def trace_of(error: BaseException) -> str | None:
    """The traceback as Python prints it, without the worker's own frames. A long line does not crowd out the others."""
    try:
        frames = error.__traceback__
        while frames and frames.tb_next and os.path.dirname(frames.tb_frame.f_code.co_filename) == os.path.dirname(__file__):
            frames = frames.tb_next
        lines = "".join(traceback.format_exception(type(error), error, frames)).splitlines()
    except BaseException:
        return None
    text = "\n".join(cut(line, LINE_MAX) for line in lines)
    return text if len(text) <= 2 * END_MAX else text[:END_MAX] + text[-END_MAX:]


def text_of(error: BaseException) -> str:
    try:
        return cut(str(error), BYTES_MAX)
    except BaseException:
        return "(its text cannot be made)"


def cut(text: str, size: int) -> str:
    """Also replaces lone surrogates, which the broker refuses."""
    return text[:size].encode(errors="replace")[:size].decode(errors="ignore")


def _causes(error: BaseException) -> list[BaseException]:
    chain: list[BaseException] = []
    cause: object = error
    while isinstance(cause, BaseException) and len(chain) < 16 and not any(cause is one for one in chain):
        chain.append(cause)
        context = None if cause.__suppress_context__ else cause.__context__
        grouped = getattr(cause, "exceptions", None)
        cause = grouped[0] if isinstance(grouped, tuple) else cause.__cause__ or context
    return chain


def _stack(error: BaseException) -> str:
    codes = [(frame.f_code, line) for frame, line in traceback.walk_tb(error.__traceback__)]
    frames = [(code.co_name, *os.path.split(code.co_filename), line) for code, line in codes]
    places = [f"{name} ({file}:{line})" for name, folder, file, line in frames if folder != os.path.dirname(__file__)]
    stack = ""
    for place in reversed(places):
        if stack and len(f"{stack} at {place}".encode(errors="replace")) > STACK_MAX:
            break
        stack += f" at {place}"
    return cut(stack, STACK_MAX)

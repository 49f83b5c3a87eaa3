"""`python -m plimsoll_client` is `plimsoll-worker`."""

from ._command import main

if __name__ == "__main__":
    main()

"""Live changes of tenants, as a part of other scenes."""
# mypy: allow-untyped-calls

from lab import Lab
from testkit import comes_true


async def add_live_tenants(lab: Lab, tenants: dict[str, str]) -> None:
    """Adds so many through each node that they move to partitions. All nodes must then have them, beside the earlier `tenants`."""
    unsent = [(host, {f"t{len(tenants)}-{host.number}-{nth}": "live" for nth in range(40)}) for host in lab.hosts]

    async def all_have_them() -> bool:
        while unsent:
            host, more = unsent[-1]
            if "code" in await lab.ask("PATCH /api/v1/rates", {"tiers": {"live": {}}, "tenants": more}, host, (200, 503, 504)):
                return False
            tenants.update(unsent.pop()[1])
        answers = [await lab.ask("GET /api/v1/rates", host=host, expected=(200, 503)) for host in lab.hosts]
        return all(answer.get("tenants") == tenants for answer in answers)

    assert await comes_true(all_have_them), f"not all nodes have the {len(tenants)} tenants, or {len(unsent)} changes were refused"

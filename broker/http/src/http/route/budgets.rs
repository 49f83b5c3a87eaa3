//! The routes that show what tenants have left.

use super::parts::*;
use super::{Endpoint, Route};
use crate::http::wire::{BudgetResponse, TenantsResponse};

pub(super) const BUDGET: Route = get(
    "/api/v1/budget",
    Endpoint::Budget,
    "Shows the caller's tier, and what is left of its rate and quotas. It costs nothing.",
    &[ok("The budget.", json(schema!(BudgetResponse)))],
);

pub(super) const TENANTS: Route = get(
    "/api/v1/tenants",
    Endpoint::Tenants,
    "Lists the busiest tenants with their budgets. Without rates there are none.",
    &[ok("Tenants.", json(schema!(TenantsResponse)))],
)
.query(&[field("q", "Only tenants whose names have this text, in either case of ASCII."), LIMIT]);

//! The routes that show what tenants have left.

use super::Route;
use super::parts::*;
use crate::http::wire::{BudgetResponse, TenantsResponse};

pub(super) const BUDGET: Route = get(
    "/api/v1/budget",
    endpoint!(Budget, Identify, rates::budget),
    "Shows the caller's tier, and what is left of its rate and quotas. It costs nothing.",
    &[ok("The budget.", json(schema!(BudgetResponse)))],
);

pub(super) const TENANTS: Route = get(
    "/api/v1/tenants",
    endpoint!(Tenants, ShowNode, rates::tenants),
    "Lists the busiest tenants with their budgets. Without rates there are none.",
    &[ok("Tenants.", json(schema!(TenantsResponse)))],
)
.query(&[field("q", "Only tenants whose names have this text, in either case of ASCII."), LIMIT]);

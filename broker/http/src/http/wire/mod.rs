//! What is read and written as JSON.

mod access;
mod backup;
mod cluster;
mod dead;
mod delivery;
mod gathered;
pub(super) mod message;
mod one;
mod outcome;
mod rates;
pub(super) mod request;
mod response;
pub mod responses;
mod stream;
mod survey;
mod throttle;
#[cfg(test)]
mod told_tests;
mod topic;

pub(super) use access::{
    CreatedResponse, SessionResponse, SettingsResponse, TokenResponse, TokensResponse,
};
pub(super) use backup::{AbortedResponse, CheckedResponse, FinishedRestoreResponse};
pub(super) use cluster::{MoveRequest, NodeRequest};
pub(super) use dead::{DeadMessagesResponse, DeadResponse, FilterRequest, RedriveRequest};
pub(super) use delivery::received;
pub(super) use gathered::{AcksRequest, QueueLine, messages_by_queue, stored_line};
pub(super) use message::{LineIn, MessageOut, MessagesResponse, headers_from_json, lines};
pub(super) use one::{CancelledResponse, OneMessageResponse};
pub(super) use outcome::{FinishedResponse, OutcomeResponse};
pub(super) use rates::{BudgetResponse, TenantsResponse, rates};
pub(super) use request::{
    ExtendRequest, NackRequest, PurgeOnly, PurgeRequest, ReceiveRequest, ReconcileRequest,
    RejectRequest, SettleRequest,
};
pub(super) use response::{
    AttentionResponse, ConsumersResponse, DeclaredResponse, DeletedResponse, ExplainedResponse,
    LineResponse, LinesResponse, QueueResponse, QueuesResponse, ReceivedResponse, ResultResponse,
    ResultsResponse, StoredResponse, SummaryResponse, millis,
};
pub(super) use stream::{
    Encoding, EndStreamRequest, EndedResponse, LINES, StreamNotice, StreamRequest,
};
pub(super) use survey::QueueHistoryResponse;
pub(super) use throttle::{
    ActiveThrottlesResponse, HoldRequest, ThrottlesRequest, ThrottlesResponse,
};
pub(super) use topic::{LogResponse, ReplayRequest};

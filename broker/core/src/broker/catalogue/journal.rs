//! The catalogue of a cluster: the records of a single broker, in the journal of the meta group.
//!
//! Any node plans a change on the catalogue as it knows it, and appends it only if the journal still ends there.

use crate::api::{Fault, Feature, outdated_cluster};
use crate::catalogue::Catalogue;
use plimsoll::Offset;
use plimsoll_cluster::member::RequestError;
use plimsoll_cluster::meta::{Command, Journal, Refused};
use plimsoll_cluster::mirror::Replica;
use plimsoll_cluster::net::Running;
use std::time::Duration;
use tokio::time::Instant;

/// How long a request waits for a majority.
pub(in crate::broker) const WAIT: Duration = Duration::from_secs(5);

pub(in crate::broker) fn no_majority() -> Fault {
    Fault::Unavailable("this node does not reach a majority of its cluster".into())
}

/// Why a change was not confirmed.
#[derive(Debug)]
pub(in crate::broker) enum Unchanged {
    /// Another node's came first, so it must be planned again.
    Overtaken,
    Failed(Fault),
}

impl<E: Into<Fault>> From<E> for Unchanged {
    fn from(error: E) -> Self {
        Self::Failed(error.into())
    }
}

impl Unchanged {
    pub(in crate::broker) fn of(error: RequestError) -> Self {
        match error {
            RequestError::Refused(Refused::OtherRevision(_)) => Self::Overtaken,
            RequestError::Refused(why) => Fault::Invalid(why.to_string().into()).into(),
            RequestError::Unavailable => no_majority().into(),
            RequestError::Unknown => Fault::Unknown(error.to_string().into()).into(),
        }
    }

    pub(in crate::broker) fn fault(self) -> Fault {
        match self {
            Self::Overtaken => {
                Fault::Unavailable("other nodes keep changing the catalogue; try again".into())
            }
            Self::Failed(fault) => fault,
        }
    }
}

/// Makes a change again that another node's has overtaken.
pub(in crate::broker) async fn again<T, F: Future<Output = Result<T, Unchanged>>>(
    change: impl Fn() -> F,
) -> Result<T, Fault> {
    let until = Instant::now() + WAIT;
    loop {
        match change().await {
            Err(Unchanged::Overtaken) if Instant::now() < until => {}
            done => return done.map_err(Unchanged::fault),
        }
    }
}

/// Where a keeper writes.
#[derive(Debug)]
pub(in crate::broker) struct Agreed {
    pub(in crate::broker) running: Running<Replica>,
    /// The keeper's catalogue has all records before this one.
    pub(in crate::broker) next: u64,
}

impl Agreed {
    pub(in crate::broker) async fn append(
        &mut self,
        records: Vec<Vec<u8>>,
        replaces: bool,
    ) -> Result<(), Unchanged> {
        let format = self.running.look(|member| member.meta().format).await;
        if format.is_some_and(|format| !Feature::Queues.is_in(format)) {
            return Err(outdated_cluster().into());
        }
        let (at, count) = (self.next, records.len() as u64);
        let records = records.into_iter().map(Into::into).collect();
        self.running
            .request(Command::Append { at, records, replaces })
            .await
            .map_err(Unchanged::of)?;
        self.next += count;
        Ok(())
    }
}

/// It begins with a compaction, which no log has at offset 0.
pub(in crate::broker) fn load(journal: &Journal) -> Result<Catalogue, String> {
    let offsets = (journal.first + 1..).map(Offset);
    let catalogue =
        Catalogue::load(offsets.zip(&journal.records)).map_err(|why| why.to_string())?;
    let newer = catalogue.iter().find_map(|queue| Some(catalogue.newer(queue.id)?.why()));
    newer.map_or(Ok(catalogue), Err)
}

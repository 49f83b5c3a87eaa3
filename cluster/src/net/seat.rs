//! How a node gets its seat, and what it stores of its runs.

use super::dial::Dialer;
use super::greeting::{Greeter, Run, Runs, Wanted};
use super::links::{Arrived, Links, failure};
use super::{Options, StartError, on_disk, random};
use crate::disk::{read_last, write_last};
use crate::identity::Identity;
use crate::planted::{self, Fault};
use plimsoll::Node;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{interval, sleep};

const RUNS: &str = "cluster/runs";
/// How often a new node asks to join.
const ASK_AGAIN: Duration = Duration::from_millis(200);
/// For so long a founder listens first. The nodes of a cluster that has its address call it ten times a second.
const LISTEN: Duration = Duration::from_millis(500);

/// Counts this start.
pub(super) async fn begin_run(engine: &Node) -> Result<Runs, StartError> {
    let random = random()?;
    let runs = on_disk(engine, move |disk| {
        let mut runs: Runs = read_last(disk, RUNS)?.unwrap_or_default();
        runs.own = Run { number: runs.own.number.saturating_add(1), random };
        write_last(disk, RUNS, &runs)?;
        Ok(runs)
    });
    let runs = runs.await?;
    runs.refusal.clone().map_or(Ok(runs), |why| Err(refused(why)))
}

fn refused(why: String) -> StartError {
    StartError::Join(crate::meta::Refused::Invalid(why).into())
}

/// Stores what is known of runs, until the node is refused or `end` comes.
pub(super) async fn keep_runs(greeter: &Greeter, engine: Node, end: impl Future) {
    let mut end = std::pin::pin!(end);
    loop {
        tokio::select! {
            biased;
            () = greeter.changed.notified() => {}
            _ = &mut end => break,
        }
        let (runs, is_refused) = {
            let known = greeter.known();
            (known.runs.clone(), known.refusal.is_some())
        };
        if let Err(error) = on_disk(&engine, move |disk| Ok(write_last(disk, RUNS, &runs)?)).await {
            tracing::warn!(%error, "the record of other nodes' restarts cannot be saved");
        }
        if is_refused {
            break;
        }
    }
    // The last handle of the engine waits for its threads.
    let _ = tokio::task::spawn_blocking(move || drop(engine)).await;
}

/// Waits until this node may found the cluster: it has the first of the addresses to join, and all others have said that they are new.
async fn may_found(dialer: &Dialer, Options { join, about, bootstrap, .. }: &Options) {
    if !bootstrap || join.iter().min().is_some_and(|first| *first != about.address) {
        return std::future::pending().await;
    }
    if planted::is(Fault::EmptyFounderFoundsAgain) {
        return;
    }
    sleep(LISTEN).await;
    let are_new = async || {
        for address in join.iter().filter(|address| **address != about.address) {
            let hello =
                dialer.dial(address, Wanted::Anybody).await.ok().and_then(|(_, hello)| hello);
            if !hello.is_some_and(|hello| hello.seat.is_none() && hello.address == *address) {
                return false;
            }
        }
        true
    };
    while !are_new().await {
        sleep(ASK_AGAIN).await;
    }
}

/// Founds a cluster, or asks until the node has a seat.
pub(super) async fn take(
    mut identity: Identity,
    engine: &Node,
    options: &Options,
    (dialer, links): (&Dialer, &mut Links),
    arrived: &mut mpsc::UnboundedReceiver<Arrived>,
) -> Result<Identity, StartError> {
    let (mut again, own) = (interval(ASK_AGAIN), &options.about.address);
    let mut end = std::pin::pin!(sleep(options.join_timeout));
    let (mut founds, mut may) = (std::pin::pin!(may_found(dialer, options)), true);
    let caller = || dialer.greeter.known().caller.clone();
    // A node that would have founded a cluster joins the one that calls it.
    let contacts = |may_found: bool| {
        let others = options.join.iter().filter(|address| *address != own).cloned();
        Vec::from_iter(others.chain(caller().filter(|_| !may_found).map(|(address, _)| address)))
    };
    while identity.seat.is_none() {
        tokio::select! {
            biased;
            Some(Arrived { frame, .. }) = arrived.recv() => {
                identity = on_disk(engine, move |disk| identity.answered(disk, frame)).await?;
            }
            () = &mut founds, if may => match (caller(), options.about.clone()) {
                (None, about) => identity = on_disk(engine, move |disk| identity.found(disk, about)).await?,
                (Some((_, why)), _) if options.join.is_empty() => return Err(refused(why)),
                (Some(_), _) => may = false,
            },
            _ = again.tick() => {
                let ask = identity.ask(options.about.clone());
                contacts(may).iter().for_each(|to| links.send(to, &ask));
            }
            () = &mut end, if !options.join.is_empty() || !options.bootstrap => {
                let silent = format!("no answer; that node must be able to reach both this node at {own} and a majority of the cluster's nodes");
                let said = |to: &String| format!("{to}: {}", failure(&links.failures, to, None).as_ref().unwrap_or(&silent));
                return Err(StartError::Unanswered(Vec::from_iter(contacts(may).iter().map(said)).join("; ")));
            }
        }
    }
    Ok(identity)
}

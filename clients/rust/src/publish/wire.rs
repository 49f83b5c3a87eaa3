//! The requests that publish, and their results.

use super::Published;
use crate::error::Error;
use crate::gather::{Item, Results};
use crate::message::Line;
use crate::transport::{Ask, LINES, Lane, Problem, Reply, frames, queue_path};
use http::Method;
use serde::Deserialize;

#[derive(Deserialize)]
struct Lines<T> {
    results: Vec<T>,
}

#[derive(Deserialize)]
struct LineResult<'a> {
    status: u16,
    id: Option<&'a str>,
    #[serde(default)]
    duplicate: bool,
}

impl LineResult<'_> {
    fn stored(&self) -> Option<Published> {
        let id = self.id.filter(|_| (200..300).contains(&self.status))?.parse().ok()?;
        Some(Published { id, duplicate: self.duplicate })
    }
}

impl Item for Line {
    type Done = Published;

    fn size(&self) -> usize {
        self.len()
    }

    fn together(queues: &[(&str, Vec<&Self>)]) -> Result<Ask, Error> {
        /// What a frame takes besides its line and the name of its queue.
        const FRAME: usize = 20;
        let sizes = queues
            .iter()
            .flat_map(|(queue, lines)| lines.iter().map(|line| FRAME + queue.len() + line.len()));
        let mut body = Vec::with_capacity(sizes.sum());
        for (queue, lines) in queues {
            let queue = serde_json::to_vec(queue).map_err(|error| Error::invalid(&error))?;
            lines.iter().for_each(|line| line.put_frame(&mut body, &queue));
        }
        let ask = Ask::new(Lane::Publish, Method::POST, "/api/v1/messages", body);
        Ok(Ask { kind: frames::MEDIA_TYPE, ..ask })
    }

    fn apart(queue: &str, lines: &[Self]) -> Result<Ask, Error> {
        let mut body = Vec::new();
        for line in lines {
            line.put_json(&mut body).map_err(|error| Error::invalid(&error))?;
        }
        let ask = Ask::new(Lane::Publish, Method::POST, queue_path(queue)? + "/messages", body);
        Ok(Ask { kind: LINES, ..ask })
    }

    fn results(reply: &Reply, count: usize) -> Results<Self> {
        let whole = (reply.status >= 300).then(|| reply.error());
        // If the request failed before the broker read the lines, there are no results.
        each(reply, count, whole.as_ref())
            .unwrap_or_else(|why| vec![Err(whole.unwrap_or_else(|| reply.unreadable(&why))); count])
    }
}

fn each(reply: &Reply, count: usize, whole: Option<&Error>) -> serde_json::Result<Results<Line>> {
    let lines = serde_json::from_slice::<Lines<LineResult<'_>>>(&reply.body)?.results;
    if lines.len() != count {
        return Err(serde::de::Error::custom("results are missing"));
    }
    if let Some(all) = lines.iter().map(|line| line.stored().map(Ok)).collect() {
        return Ok(all);
    }
    let problems = serde_json::from_slice::<Lines<Problem>>(&reply.body)?.results;
    let results = lines.iter().zip(problems).map(|(line, problem)| {
        if problem.details.as_ref().is_some_and(|of| of.group.as_deref() == Some("ended")) {
            return Ok(Published { id: 0, duplicate: true });
        }
        line.stored().ok_or_else(|| problem.into_error(line.status, whole))
    });
    Ok(results.collect())
}

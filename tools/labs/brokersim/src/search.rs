//! Many runs, each in a process of its own. That takes the frozen threads of crashed nodes with it.

use crate::mutants::{self, Finder};
use crate::run::{BROKEN, HELD};
use std::collections::HashMap;
use std::ops::Range;
use std::process::Command;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

/// Gives the last line of a run that has held, or else all that it printed and the command to see more.
fn run(seed: u64, flags: &str) -> Result<String, String> {
    let arguments = format!("run {seed} {flags}");
    let program = std::env::current_exe().unwrap();
    let output = Command::new(&program).args(arguments.split_whitespace()).output().unwrap();
    let mut said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if let Some((_, figures)) = said.split_once(HELD).filter(|_| output.status.success()) {
        return Ok(figures.to_owned());
    }
    if !said.contains(BROKEN) {
        said += &format!("{BROKEN}: the run has ended with {}\n", output.status);
    }
    Err(format!("{said}To see it again: {} {} --log info", program.display(), arguments.trim_end()))
}

/// Calls `work` for each item, on `jobs` threads.
fn in_parallel<T>(jobs: u16, items: impl Iterator<Item = T> + Send, work: impl Fn(T) + Sync) {
    let items = Mutex::new(items);
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| std::iter::from_fn(|| items.lock().unwrap().next()).for_each(&work));
        }
    });
}

/// Says whether all held.
pub(crate) fn runs(seeds: Range<u64>, time: Duration, flags: &str, jobs: u16) -> bool {
    const NAMES: [&str; 5] =
        ["runs", "violations", "simulated seconds", "confirmed messages", "deliveries"];
    let (sums, begun) = (Mutex::new([0; NAMES.len()]), Instant::now());
    in_parallel(jobs, seeds.take_while(|_| begun.elapsed() < time), |seed| {
        let result = run(seed, flags).inspect_err(|said| println!("seed {seed}:\n{said}\n"));
        let figures = result.iter().flat_map(|said| said.split(' ')).flat_map(str::parse::<u64>);
        let figures = [1, u64::from(result.is_err())].into_iter().chain(figures);
        sums.lock().unwrap().iter_mut().zip(figures).for_each(|(sum, figure)| *sum += figure);
    });
    let sums = sums.into_inner().unwrap();
    NAMES.iter().zip(sums).for_each(|(name, sum)| println!("{sum:>10}  {name}"));
    println!("{:>10.2}  runs a second", sums[0] as f64 / begun.elapsed().as_secs_f64());
    sums[1] == 0
}

/// Says whether each that was tried is found: the named ones, or else those with a stored seed. That seed comes first. It keeps its
/// faults when the product changes, but not its timing, so `seeds` follow.
pub(crate) fn mutants(only: &[String], seeds: &Range<u64>, jobs: u16) -> bool {
    let chosen = mutants::ALL.iter().filter(|of| only.is_empty() || only.contains(&of.0.into()));
    let (tried, left): (Vec<(&str, &str, Finder)>, _) =
        chosen.copied().partition(|of| !only.is_empty() || matches!(of.2, Finder::Seed(_)));
    // Many mistakes share a seed, and so the run without them.
    let plain_runs = Mutex::new(HashMap::<_, Arc<OnceLock<_>>>::new());
    let found_count = Mutex::new(0);
    in_parallel(jobs, tried.iter().copied(), |(name, plan, finder)| {
        let flags = format!("--small --scene {plan}");
        let stored = if let Finder::Seed(seed) = finder { Some(seed) } else { None };
        let mut runs = stored.into_iter().chain(seeds.clone().filter(|of| Some(*of) != stored));
        let found = runs.find_map(|seed| {
            let said = run(seed, &format!("{flags} --mutant {name}")).err()?;
            let why = said.lines().find(|line| line.starts_with(BROKEN))?;
            // Otherwise it is not this mistake that was found.
            let plain = plain_runs.lock().unwrap().entry((seed, plan)).or_default().clone();
            let plain = plain.get_or_init(|| run(seed, &flags)).clone();
            let which = if Some(seed) == stored { "stored seed" } else { "SEARCHED, seed" };
            Some(plain.map(|_| format!("{which} {seed}: {why:.200}")))
        });
        match &found {
            Some(Ok(how)) => println!("{name:<30}{how}"),
            Some(Err(said)) => println!("{name:<30}A RUN FAILS WITHOUT IT:\n{said}"),
            None => println!("{name:<30}NOT FOUND"),
        }
        *found_count.lock().unwrap() += usize::from(matches!(found, Some(Ok(_))));
    });
    for (name, _, finder) in &left {
        if let Finder::Check(check) = finder {
            println!("{name:<30}left to `{check}`");
        }
    }
    let (found, tried) = (found_count.into_inner().unwrap(), tried.len());
    println!("{found} of {tried} found, {} left to other checks", left.len());
    found == tried
}

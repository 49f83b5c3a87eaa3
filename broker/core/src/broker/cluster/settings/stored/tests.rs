use super::*;
use crate::api::merge_patch;

fn read(meta: &Meta, known: &Stored) -> Stored {
    known.updated(Unparsed { version: (version(meta).0, [1].into()), ..Unparsed::of(meta) })
}

fn set(stored: &mut Stored, tenants: Map<String, Value>) -> Result<(), Fault> {
    let (names, mut rates) = (Vec::from_iter(tenants.keys().map(String::as_str)), Map::new());
    put_tenants(&mut rates, tenants.clone());
    stored.main.holders = [1].into();
    stored.set_rates(Some(&names), rates)
}

/// Makes a change and its move, and gives the bytes that they wrote.
fn write(
    meta: &mut Meta,
    stored: &mut Stored,
    tenants: Map<String, Value>,
) -> Result<usize, Fault> {
    let mut bytes = 0;
    let mut apply = |commands: Vec<Command>, stored: &mut Stored| {
        for command in commands.into_iter().chain([stored.put()]) {
            let Command::Put { value: Some(value), .. } = &command else { unreachable!() };
            bytes += value.len();
            meta.apply(command).unwrap();
        }
        *stored = read(meta, stored);
    };
    set(stored, tenants)?;
    apply(Vec::new(), stored);
    if stored.is_move_due() {
        apply(stored.move_tenants(), stored);
    }
    Ok(bytes)
}

fn cluster() -> (Meta, Stored) {
    let meta = Meta::default();
    let stored = read(&meta, &Stored::default());
    (meta, stored)
}

fn tenants(numbers: std::ops::Range<usize>, to: &Value) -> Map<String, Value> {
    numbers.map(|of| (format!("{of:064}"), to.clone())).collect()
}

#[test]
fn no_change_writes_all_tenants() {
    let (mut meta, mut stored) = cluster();
    let all = write(&mut meta, &mut stored, tenants(0..9_000, &json!("a"))).unwrap() / 2;
    let one = |nth| write(&mut meta, &mut stored, tenants(nth..nth + 1, &json!("b"))).unwrap();
    let bytes = Vec::from_iter((0..100).map(one));
    assert!(bytes.iter().all(|of| *of < all / 6) && bytes.iter().sum::<usize>() < all, "{bytes:?}");
}

#[test]
fn the_tenants_of_format_2_are_read_and_kept() {
    let (mut meta, stored) = cluster();
    let rates = json!({ "tenants": tenants(1..100, &json!("a")) });
    let value = json!({ "limits": {}, "rates": rates, "holders": [1], "configured": {} });
    let value = Some(value.to_string().into());
    meta.apply(Command::Put { name: MAIN.to_owned(), expected: None, value }).unwrap();
    let mut stored = read(&meta, &stored);
    write(&mut meta, &mut stored, tenants(0..1, &json!("a"))).unwrap();
    assert_eq!(take_tenants(&mut stored.rates(None)), tenants(0..100, &json!("a")));
}

#[test]
fn at_the_limit_only_new_tenants_are_refused() {
    let (mut meta, mut stored) = cluster();
    let mut remove = |numbers| write(&mut meta, &mut stored, tenants(numbers, &Value::Null));
    (0..5).for_each(|nth| _ = remove(nth * 12_000..(nth + 1) * 12_000).unwrap());
    assert!(remove(60_000..60_001).unwrap_err().to_string().contains("4 MiB"));
    write(&mut meta, &mut stored, tenants(0..1, &json!("a"))).unwrap();
    stored.set_rates(None, Map::new()).unwrap();
    write(&mut meta, &mut stored, tenants(60_000..60_001, &json!("a"))).unwrap();
    assert_eq!(take_tenants(&mut stored.rates(None)).len(), 1);
}

/// Nodes plan from what they read. Their commands arrive late and mixed, or never.
#[test]
fn racing_changes_and_broken_moves_leave_exactly_what_was_confirmed() {
    let mut moves = 0;
    for seed in 0..12 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let (mut meta, mut known) = cluster();
        let (mut confirmed, mut followed) = (Map::new(), Map::new());
        let mut plans = Vec::new();
        for step in 0..250 {
            let (mut stored, mut after) = (known.clone(), confirmed.clone());
            let (first, to) = (rng.usize(..20), rng.choice([json!(step), Value::Null]).unwrap());
            let some = tenants(first..first + rng.usize(1..40), &to);
            let mut commands = Vec::new();
            let is_move = stored.is_move_due() && rng.bool();
            match rng.u8(..20) {
                _ if is_move => commands = stored.move_tenants(),
                0 => {
                    stored.main.note_start(1, &BTreeMap::new());
                    after.clear();
                }
                1..8 => {
                    let names = Vec::from_iter(some.keys().map(String::as_str));
                    stored.set_rates(Some(&names), Map::new()).unwrap();
                    merge_patch::subtract(&mut after, &json!(some));
                }
                _ => {
                    set(&mut stored, some.clone()).unwrap();
                    after.extend(some);
                }
            }
            commands.insert(0, stored.put());
            plans.push((commands, (!is_move).then_some(after)));

            // The newest plan, or not, and then any.
            for at in [plans.len() - rng.usize(..2), rng.usize(..plans.len() + 4)] {
                let Some((commands, after)) = plans.get_mut(at) else { continue };
                let next = commands.split_off(commands.len().saturating_sub(rng.usize(1..90)));
                if next.into_iter().rev().all(|of| meta.apply(of).is_ok()) {
                    if !commands.is_empty() {
                        continue;
                    }
                    moves += usize::from(after.is_none());
                    confirmed = after.take().unwrap_or(confirmed);
                }
                plans.remove(at);
            }
            let now = read(&meta, &known);
            let changed = now.changed_tenants(&known);
            followed.retain(|name, _| !changed.contains(&name.as_str()));
            followed.extend(take_tenants(&mut now.rates(Some(&changed))));
            assert_eq!(followed, confirmed, "seed {seed}, step {step}");
            assert_eq!(take_tenants(&mut now.rates(None)), confirmed, "seed {seed}, step {step}");
            known = now;
        }
    }
    assert!(moves > 100, "{moves}");
}

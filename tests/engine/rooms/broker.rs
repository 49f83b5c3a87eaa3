//! `Broker` stays in parts, which know neither it nor the cluster.

use super::owner::{Imports, imports};
use super::{documented, read_sources};
use std::fs::read_to_string;

const FOLDER: &str = "broker/core/src/broker";
const FIELDS_MAX: usize = 20;

#[test]
fn its_parts_import_what_is_documented() {
    let text = read_to_string(crate::repository().join("docs/internals/modules.md")).unwrap();
    let rows = documented(&text, "| part of `broker` |");
    for (nth, (part, used)) in rows.iter().enumerate() {
        assert!(
            used.iter().all(|of| rows[..nth].iter().any(|row| row.0 == *of)),
            "{part} uses {used:?}"
        );
    }
    let mut files = read_sources(&crate::repository().join(FOLDER));
    files.iter_mut().for_each(|(file, _)| *file = file.replace("owners.rs", "owners/mod.rs"));
    let mut found = imports("broker", &files);
    found.retain(|part, _| part != "broker" && part != "cluster");
    assert_eq!(
        found,
        Imports::from_iter(rows.into_iter().map(|(part, used)| (part, used.into_iter().collect())))
    );
}

#[test]
fn it_has_few_fields() {
    let text = read_to_string(crate::repository().join(FOLDER).join("mod.rs")).unwrap();
    let lines =
        text.lines().skip_while(|line| *line != "struct Inner {").take_while(|line| *line != "}");
    let fields = lines.filter(|line| line.ends_with(',')).count();
    assert!((1..=FIELDS_MAX).contains(&fields), "{fields} fields");
}

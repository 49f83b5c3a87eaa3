//! The shard task stays in parts: few files implement `Owner`, and its folders import each other in no circle.

use super::source::Source;
use super::{documented, in_a_ring, read_sources};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

const FOLDER: &str = "broker/core/src/owner";
const FILES_MAX: usize = 10;
/// Stands for the files beside the folders, which have the loop.
const TOP: &str = "owner";

/// Each folder, and the others that it uses.
pub(super) type Imports = BTreeMap<String, BTreeSet<String>>;

/// `files` are paths below the owner's folder, and their text.
fn parse<'a>(top: &str, files: &'a [(String, String)]) -> impl Iterator<Item = (Source, &'a str)> {
    files
        .iter()
        .map(move |(file, text)| (Source::new(&Path::new(top).join(file), text), text.as_str()))
}

fn implementing(files: &[(String, String)]) -> Vec<String> {
    let found = parse(TOP, files).filter(|(source, _)| source.implements("Owner"));
    found.map(|(source, _)| source.file.display().to_string()).collect()
}

pub(super) fn imports(top: &str, files: &[(String, String)]) -> Imports {
    let folder_of = |file: &str| file.split_once('/').map(|(folder, _)| folder.to_owned());
    let folders: BTreeSet<_> = files.iter().filter_map(|(file, _)| folder_of(file)).collect();
    let mut imports = Imports::from([(top.to_owned(), folders.clone())]);
    for ((file, _), (source, text)) in files.iter().zip(parse(top, files)) {
        let Some(folder) = folder_of(file) else { continue };
        let used = imports.entry(folder.clone()).or_default();
        for (line, path) in source.paths() {
            let is_visibility = || text.lines().nth(line - 1).is_some_and(|of| of.contains("pub("));
            match &path.iter().map(String::as_str).collect::<Vec<_>>()[..] {
                ["crate", of, ..] if *of != top => {}
                ["crate", _] if is_visibility() => {}
                ["crate", _, name, ..] if folders.contains(*name) => {
                    used.insert((*name).to_owned());
                }
                // Also what the top only hands on: that would hide whose it is.
                ["crate", _, ..] => drop(used.insert(top.to_owned())),
                _ => {}
            }
        }
        used.remove(&folder);
    }
    imports
}

fn circle(imports: &Imports) -> Vec<&str> {
    let rows = imports.iter().map(|(name, row)| (&**name, row.iter().map(|of| &**of).collect()));
    in_a_ring(rows.collect())
}

fn sources() -> Vec<(String, String)> {
    read_sources(&crate::repository().join(FOLDER))
}

#[test]
fn few_files_implement_the_owner() {
    let files = implementing(&sources());
    assert!((1..=FILES_MAX).contains(&files.len()), "{} files: {files:?}", files.len());
}

#[test]
fn its_folders_import_each_other_in_no_circle() {
    let imports = imports(TOP, &sources());
    assert!(circle(&imports).is_empty(), "a circle among {:?}: {imports:?}", circle(&imports));
}

#[test]
fn its_folders_import_what_is_documented() {
    let path = crate::repository().join("docs/internals/modules.md");
    let rows = documented(&std::fs::read_to_string(path).unwrap(), "| folder of `owner` |");
    let rows = rows.into_iter().map(|(folder, used)| (folder, BTreeSet::from_iter(used)));
    let mut imports = imports(TOP, &sources());
    imports.remove(TOP);
    assert_eq!(rows.collect::<Imports>(), imports);
}

#[test]
fn the_checks_catch_what_they_are_for() {
    let with = |text: &str| {
        let high = ("high/mod.rs", "use super::low::Low;\npub(super) struct High;");
        [("mod.rs", "impl Owner {}"), high, ("low/mod.rs", text)]
            .map(|(file, text)| (file.to_owned(), text.to_owned()))
    };
    for (text, is_circle) in [
        ("pub(in crate::owner) struct Low;\nuse crate::api::Band;", false),
        ("use crate::owner::high::High;", true),
        ("fn f() { super::high::f() }", true),
        ("fn f(owner: &mut super::Owner) {}", true),
        ("use super::*;", true),
    ] {
        assert_eq!(!circle(&imports(TOP, &with(text))).is_empty(), is_circle, "{text}");
    }
    for (text, count) in [
        ("// impl Owner {}\nimpl Low { fn f(_: impl Sized) -> Owner {} }", 1),
        ("use a;\nimpl super::Owner {}", 2),
        ("#[a]\nimpl<T> From<T> for Owner where T: Send {}", 2),
    ] {
        assert_eq!(implementing(&with(text)).len(), count, "{text}");
    }
}

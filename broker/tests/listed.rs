//! Cargo does not find the tests of this folder by itself.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, missing_docs, reason = "a test")]

#[test]
fn every_test_of_this_folder_is_in_the_manifest() {
    for entry in std::fs::read_dir(env!("CARGO_MANIFEST_DIR")).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_some_and(|of| of == "rs") || path.join("main.rs").exists() {
            let line = format!("{{ name = {:?},", path.file_stem().unwrap());
            assert!(include_str!("Cargo.toml").contains(&line), "{path:?} is never run");
        }
    }
}

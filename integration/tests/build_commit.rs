//! Tests that the build script finds the commit in every kind of checkout.

use std::fs;
use std::path::Path;

#[path = "../../cmd/spanmill/build/checkout.rs"]
mod checkout;

const COMMIT: &str = "64d62cf736169978c41b82822fdda712fcd71c97";

/// Paths, each with its text.
type Files<'a> = &'a [(&'a str, &'a str)];

/// Writes files below a new directory.
fn directory(files: Files<'_>) -> tempfile::TempDir {
    let root = tempfile::tempdir().unwrap();
    for (path, text) in files {
        let path = root.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    root
}

fn commit(root: &Path) -> Option<String> {
    checkout::checkout(root).map(|checkout| checkout.commit)
}

#[test]
fn the_commit_of_every_kind_of_checkout_is_found() {
    let line = &format!("{COMMIT}\n");
    let packed = &format!("# pack-refs with: peeled\n{COMMIT} refs/heads/main\n^0\n");
    let on_main = ("HEAD", "ref: refs/heads/main\n");
    let cases: [(&str, &str, Files<'_>); 5] = [
        ("a branch", "", &[on_main, ("refs/heads/main", line)]),
        ("a packed branch", "", &[on_main, ("packed-refs", packed)]),
        ("no branch", "", &[("HEAD", line)]),
        (
            "a linked work tree",
            "gitdir: git/worktrees/one\n",
            &[
                ("worktrees/one/HEAD", "ref: refs/heads/main\n"),
                ("worktrees/one/commondir", "../..\n"),
                ("refs/heads/main", line),
            ],
        ),
        ("a submodule", "gitdir: git\n", &[("HEAD", line)]),
    ];
    for (name, link, files) in cases {
        let git = if link.is_empty() { ".git" } else { "git" };
        let files = files
            .iter()
            .map(|(path, text)| (format!("{git}/{path}"), *text));
        let files: Vec<_> = files.collect();
        let mut files: Vec<_> = files
            .iter()
            .map(|(path, text)| (path.as_str(), *text))
            .collect();
        if !link.is_empty() {
            files.push((".git", link));
        }
        let root = directory(&files);
        let checkout = checkout::checkout(root.path()).expect(name);
        assert_eq!(checkout.commit, COMMIT, "{name}");
        assert!(!checkout.watched_files.is_empty(), "{name}");
        assert!(
            checkout.watched_files.iter().all(|file| file.exists()),
            "{name}"
        );
    }
}

#[test]
fn directories_without_a_commit_have_none() {
    let cases: [(&str, Files<'_>); 4] = [
        ("no git", &[("README.md", "")]),
        (
            "an empty repository",
            &[(".git/HEAD", "ref: refs/heads/main\n")],
        ),
        (
            "branches in a table",
            &[(".git/HEAD", "ref: refs/heads/.invalid\n")],
        ),
        ("not a commit", &[(".git/HEAD", "$Format:%H$\n")]),
    ];
    for (name, files) in cases {
        assert_eq!(commit(directory(files).path()), None, "{name}");
    }
}

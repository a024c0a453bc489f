//! Data folders in every state: in use, damaged, partly changed.

use std::os::unix::fs::{MetadataExt, PermissionsExt};

use super::*;

#[test]
fn a_second_process_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let first = DataFolder::open(folder.path()).unwrap();
    let refused = DataFolder::open(folder.path()).err().unwrap();
    assert_eq!(refused.code, code::IDENTITY_TAKEN);
    assert!(refused.detail.contains(&std::process::id().to_string()));
    drop(first);
    DataFolder::open(folder.path()).unwrap();
}

#[test]
fn an_identity_is_kept_and_endpoints_are_withdrawn() {
    let folder = tempfile::tempdir().unwrap();
    let identity = Identity::joiner(7, StoreKind::Embedded).as_founder(u128::MAX - 3);
    let mut open = DataFolder::open(folder.path()).unwrap();
    assert_eq!(open.identity(), None);
    open.save(identity.clone()).unwrap();
    let endpoints = Endpoints {
        pid: 1,
        node_id: NodeId(1),
        rest_url: "http://127.0.0.1:1".to_owned(),
        raft_addr: "127.0.0.1:2".to_owned(),
    };
    open.write_endpoints(&endpoints).unwrap();
    let text = fs::read_to_string(folder.path().join(ENDPOINTS_FILE)).unwrap();
    assert_eq!(serde_json::from_str::<Endpoints>(&text).unwrap(), endpoints);
    open.remove_endpoints();
    assert!(!folder.path().join(ENDPOINTS_FILE).exists());
    drop(open);
    assert_eq!(DataFolder::open(folder.path()).unwrap().identity(), Some(&identity));
}

#[test]
fn a_successor_gets_the_folder_once_it_was_let_in_and_the_old_data_is_kept() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path();
    let open = |fresh| Successor::open(path, Identity::joiner(fresh, StoreKind::Embedded));
    let mut old = DataFolder::open(path).unwrap();
    old.save(Identity::joiner(1, StoreKind::Embedded).as_founder(7)).unwrap();
    fs::create_dir(path.join("control")).unwrap();
    fs::write(path.join("control/log"), b"x").unwrap();
    assert_eq!(open(2).err().unwrap().code, code::IDENTITY_TAKEN);
    drop(old);
    // The process dies before the successor is admitted: nothing has changed.
    assert!(open(2).unwrap().belongs_to(7));
    assert_eq!(DataFolder::open(path).unwrap().identity().unwrap().node, Some(NodeId(1)));
    let again = open(3).unwrap();
    assert!(!again.belongs_to(8));
    assert_eq!(again.identity().incarnation(), 2, "the cluster may already know this successor");
    let admitted = again.identity().admitted(7, NodeId(9), 1);
    let aside = again.take_over(&admitted, Timestamp::EPOCH).unwrap().unwrap();
    assert!(aside.join("control/log").exists());
    assert_eq!(DataFolder::open(path).unwrap().identity(), Some(&admitted));
}

#[test]
fn a_succession_that_died_half_way_goes_on() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path();
    let admitted = Identity::joiner(2, StoreKind::Embedded).admitted(7, NodeId(9), 1);
    write_json(path, successor::FILE, &admitted).unwrap();
    assert_eq!(DataFolder::open(path).unwrap().identity(), Some(&admitted));
    assert!(!path.join(successor::FILE).exists());
    // The identity was moved, but not the data: the successor must complete the move.
    write_json(path, successor::FILE, &admitted).unwrap();
    fs::remove_file(path.join(IDENTITY_FILE)).unwrap();
    fs::create_dir(path.join("messages")).unwrap();
    fs::write(path.join("messages/log"), b"x").unwrap();
    assert_eq!(DataFolder::open(path).err().unwrap().code, code::DAMAGED);
    let successor = Successor::open(path, Identity::joiner(3, StoreKind::Embedded)).unwrap();
    assert_eq!(successor.identity(), &admitted);
    drop(successor);
    let successor = Successor::open(path, Identity::joiner(3, StoreKind::Database)).unwrap();
    assert_eq!(
        successor.identity(),
        &admitted.with_store(StoreKind::Database),
        "the store is configured anew"
    );
}

#[test]
fn data_without_an_identity_and_unreadable_identities_are_refused() {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("messages")).unwrap();
    fs::write(folder.path().join("messages/log"), b"x").unwrap();
    assert_eq!(DataFolder::open(folder.path()).err().unwrap().code, code::DAMAGED);
    fs::write(folder.path().join(IDENTITY_FILE), b"{").unwrap();
    assert_eq!(DataFolder::open(folder.path()).err().unwrap().code, code::DAMAGED);
    fs::write(folder.path().join(IDENTITY_FILE), br#"{"version": 2, "shape": "other"}"#).unwrap();
    assert_eq!(DataFolder::open(folder.path()).err().unwrap().code, code::NEWER_DATA);
}

fn mode(path: &Path) -> u32 {
    fs::symlink_metadata(path).unwrap().mode() & 0o7777
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

#[test]
fn what_the_hub_makes_and_made_is_for_its_user_alone() {
    let above = tempfile::tempdir().unwrap();
    let path = above.path().join("data");
    let mut open = DataFolder::open(&path).unwrap();
    open.save(Identity::joiner(1, StoreKind::Embedded)).unwrap();
    open.create_folders().unwrap();
    let log = path.join("control/log/entries");
    fs::write(&log, b"x").unwrap();
    let folders = [path.clone(), path.join("control"), path.join("control/log"), path.join("messages/db")];
    let files = [log, path.join(IDENTITY_FILE), path.join(LOCK_FILE)];
    let all_private =
        || folders.iter().all(|folder| mode(folder) == 0o700) && files.iter().all(|file| mode(file) == 0o600);
    assert!(all_private());
    drop(open);
    // The permissions that earlier versions left.
    folders.iter().for_each(|folder| set_mode(folder, 0o755));
    files.iter().for_each(|file| set_mode(file, 0o644));
    DataFolder::open(&path).unwrap();
    assert!(all_private());
}

#[test]
fn the_mode_of_a_folder_that_holds_other_things_is_left_alone() {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("lost+found")).unwrap();
    for path in [folder.path().to_owned(), folder.path().join("lost+found")] {
        set_mode(&path, 0o755);
    }
    DataFolder::open(folder.path()).unwrap();
    assert_eq!(mode(folder.path()), 0o755);
    assert_eq!(mode(&folder.path().join("lost+found")), 0o755);
    assert_eq!(mode(&folder.path().join(LOCK_FILE)), 0o600);
}

#[test]
fn a_folder_that_cannot_be_written_is_refused() {
    let refused = DataFolder::open(Path::new("/proc/message-hub")).err().unwrap();
    assert!(matches!(refused.code, code::NOT_WRITABLE | code::IO), "{refused}");
    let file = tempfile::NamedTempFile::new().unwrap();
    assert_eq!(DataFolder::open(&file.path().join("below")).err().unwrap().code, code::IO);
}

#[test]
fn the_root_of_a_new_volume_is_empty() {
    let folder = tempfile::tempdir().unwrap();
    assert_eq!(first_entry(&folder.path().join("missing")).unwrap(), None);
    fs::create_dir(folder.path().join("lost+found")).unwrap();
    assert_eq!(first_entry(folder.path()).unwrap(), None);
    fs::write(folder.path().join(IDENTITY_FILE), b"{}").unwrap();
    assert_eq!(first_entry(folder.path()).unwrap().unwrap(), IDENTITY_FILE);
}

#[test]
fn only_a_node_without_a_cluster_loses_the_group_control() {
    let fresh = Identity::joiner(7, StoreKind::Database);
    for (identity, is_kept) in [(fresh.as_founder(3), true), (fresh, false)] {
        let folder = tempfile::tempdir().unwrap();
        let mut open = DataFolder::open(folder.path()).unwrap();
        open.save(identity).unwrap();
        open.create_folders().unwrap();

        open.discard_unfinished_takeover().unwrap();

        assert_eq!(open.has_group(Group::Control), is_kept);
    }
}

#[test]
fn a_failed_start_is_told_from_a_member_and_from_other_files() {
    let folder = tempfile::tempdir().unwrap();
    let mut open = DataFolder::open(folder.path()).unwrap();
    let fresh = Identity::joiner(7, StoreKind::Database);
    let is_failed_start = || has_only_failed_start(folder.path()).unwrap();

    open.save(fresh.as_founder(3)).unwrap();
    assert!(!is_failed_start());
    open.save(fresh).unwrap();
    assert!(is_failed_start());
    fs::write(folder.path().join("notes.txt"), "").unwrap();
    assert!(!is_failed_start());
}

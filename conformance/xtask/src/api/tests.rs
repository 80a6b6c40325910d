use super::*;

const RELEASE: &str = "
pub mod shown {
    #[derive(Clone)]
    pub struct Options { pub size: u32 }
    #[non_exhaustive]
    pub struct Open { #[doc(hidden)] pub internal: u8 }
    pub enum Mode { Fast, Slow { by: u8 } }
    pub trait Sink { fn write(&self); }
    pub fn run(options: &Options) {}
}
mod private {
    impl crate::shown::Options {
        pub fn new() -> Self {}
        #[doc(hidden)] pub fn tune(&self) {}
    }
    pub fn exported() {}
    pub fn unreachable() {}
    trait Own {}
    impl Own for crate::shown::Mode {}
}
#[doc(hidden)] pub mod inner { pub fn adapter() {} pub fn promoted() {} }
pub use {inner::promoted, private::exported};
";

fn api(source: &str) -> Api {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, source).unwrap();
    Api::read([("lib", file.path())]).unwrap()
}

fn changes(old: &str, new: &str) -> Changes {
    assert!(RELEASE.contains(old), "{old}");
    api(&RELEASE.replace(old, new)).changes_since(&api(RELEASE))
}

#[test]
fn a_planted_change_of_a_shown_item_is_found() {
    for (old, new, path) in [
        ("pub fn run", "fn run", "shown::run()"),
        ("pub fn run", "#[doc(hidden)] pub fn run", "shown::run()"),
        ("&Options)", "&Options, _: u8)", "shown::run()"),
        ("pub fn new() -> Self {}", "", "shown::Options::new()"),
        ("#[derive(Clone)]", "", "shown::Options::impl Clone"),
        ("size: u32", "size: u64", "shown::Options::size"),
        ("size: u32", "size: u32, b: u8", "shown::Options::(all)"),
        ("pub enum", "enum", "shown::Mode"),
        ("Fast,", "Fast, Other,", "shown::Mode::(all)"),
        ("by: u8", "by: i8", "shown::Mode::Slow::by"),
        ("(&self);", "(&self); fn b();", "shown::Sink::(all)"),
        (", private::exported", "", "exported()"),
        ("fn promoted()", "fn promoted(_: u8)", "promoted()"),
    ] {
        let shown = changes(old, new).shown;
        assert_eq!(shown.len(), 1, "{old}: {shown:?}");
        assert!(shown[0].starts_with(&format!("lib::{path}: ")), "{shown:?}");
    }
}

#[test]
fn a_hidden_item_may_change_or_go() {
    for (old, new, name) in [
        ("pub fn adapter() {}", "", "adapter"),
        ("tune(&self)", "tune(&mut self)", "tune"),
        ("#[doc(hidden)] pub internal: u8", "", "internal"),
    ] {
        let changes = changes(old, new);
        assert_eq!(changes.shown, [""; 0]);
        assert_eq!(changes.hidden, [name.into()].into());
    }
}

#[test]
fn an_item_may_move_or_be_renamed_behind_its_released_path() {
    let moved = RELEASE
        .replace("Options", "Settings")
        .replace("shown", "moved")
        .replace("options: &", "other: &self::")
        .replace("Own", "Other")
        .replace("pub fn unreachable() {}", "")
        + "pub mod shown { pub use crate::moved::{*, Settings as Options}; }";
    assert_eq!(api(&moved).changes_since(&api(RELEASE)).shown, [""; 0]);
}

#[test]
fn hidden_and_unreachable_items_do_not_count() {
    assert_eq!(api(RELEASE).count_shown("lib"), 14);
}

#[test]
fn a_hidden_member_with_the_name_of_a_shown_item_is_qualified() {
    let release = api(&RELEASE.replace("fn tune", "fn run"));
    let changes = api(RELEASE).changes_since(&release);
    assert_eq!(changes.hidden, ["Options::run".into()].into());
}

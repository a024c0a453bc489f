//! Files in different folders never import each other in a circle, so that you can read the lower one on its own.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::{Context, ensure};

/// The folders of all crates.
pub(crate) const CRATES: [&str; 16] = [
    "core",
    "tls",
    "raft",
    "storage",
    "api",
    "console",
    "outbound",
    "spans",
    "config",
    "runtime",
    "node",
    "clients/rust",
    "tools",
    "cli",
    "chaos-tests",
    "test-servers",
];

/// The path of a module or an item, from the root of its crate.
type Names = Vec<String>;

/// A file as a module.
#[derive(Default)]
struct Module {
    folder: String,
    /// The names that its `use` items bring in, and where each comes from.
    names: BTreeMap<String, Names>,
    /// Modules from which it imports everything (`*`).
    globs: Vec<Names>,
    /// Every path that it mentions.
    mentioned: Vec<Names>,
}

struct Crate(BTreeMap<Names, Module>);

/// The code of a file, without comments, strings, scopes of visibility, and the unit tests at its end.
fn program(text: &str) -> String {
    let text = text.split("\n#[cfg(test)]\nmod ").next().unwrap_or_default();
    let lines = text.lines().map(|line| line.split("//").next().unwrap_or_default());
    let code = lines.flat_map(|line| line.split('"').step_by(2).chain(["\n"]));
    let code = code.map(|part| match part.split_once("pub(in ") {
        Some((_, rest)) => rest.split_once(')').map_or(rest, |(_, rest)| rest),
        None => part,
    });
    code.collect()
}

/// What the `use` items name, and the text without them.
fn take_uses(text: &str) -> (Vec<String>, String) {
    let (mut trees, mut code, mut open) = (Vec::<String>::new(), String::new(), false);
    for line in text.lines() {
        let begun = line.split_once("use ").filter(|(before, _)| {
            let visibility = before.trim();
            visibility.is_empty() || visibility == "pub" || visibility.starts_with("pub(")
        });
        match (trees.last_mut().filter(|_| open), begun) {
            (Some(tree), _) => tree.push_str(line),
            (None, Some((_, tree))) => trees.push(tree.to_owned()),
            (None, None) => {
                code.push_str(line);
                code.push('\n');
                continue;
            }
        }
        open = !line.contains(';');
    }
    (trees.iter().map(|tree| tree.trim_end_matches(';').to_owned()).collect(), code)
}

/// Every path of a `use` item, with the name that it gets.
fn flatten(tree: &str, before: &[&str], found: &mut Vec<(String, Names)>) {
    let tree = tree.trim();
    let (head, group) = match tree.split_once('{') {
        Some((head, rest)) => (head, rest.rsplit_once('}').map(|(group, _)| group)),
        None => (tree, None),
    };
    let (head, alias) = head.split_once(" as ").map_or((head, None), |(head, alias)| (head, Some(alias)));
    let parts = head.split("::").map(str::trim).filter(|part| !part.is_empty() && *part != "self");
    let path: Vec<&str> = before.iter().copied().chain(parts).collect();
    if let Some(group) = group {
        let (mut depth, mut start) = (0, 0);
        for (at, letter) in group.char_indices().chain([(group.len(), ',')]) {
            match letter {
                '{' => depth += 1,
                '}' => depth -= 1,
                ',' if depth == 0 => {
                    if !group[start..at].trim().is_empty() {
                        flatten(&group[start..at], &path, found);
                    }
                    start = at + 1;
                }
                _ => {}
            }
        }
    } else if let Some(last) = path.last() {
        let name = alias.map_or(*last, str::trim).to_owned();
        found.push((name, path.iter().map(|&part| part.to_owned()).collect()));
    }
}

impl Crate {
    fn read(source: &Path) -> anyhow::Result<Self> {
        let (mut texts, mut open) = (BTreeMap::new(), vec![source.to_path_buf()]);
        while let Some(folder) = open.pop() {
            for entry in fs::read_dir(&folder).with_context(|| folder.display().to_string())? {
                let path = entry?.path();
                let inner = path.strip_prefix(source)?.with_extension("");
                let names: Names = inner.iter().map(|part| part.to_string_lossy().into_owned()).collect();
                let is_test = names.last().is_some_and(|name| name.ends_with("tests"));
                if path.is_dir() && !is_test {
                    open.push(path);
                } else if path.extension().is_some_and(|ending| ending == "rs") && !is_test {
                    texts.insert(names, fs::read_to_string(&path)?);
                }
            }
        }
        Ok(Self::of(texts))
    }

    fn of(texts: BTreeMap<Names, String>) -> Self {
        let place = |names: &Names| match names.last().map(String::as_str) {
            Some("mod" | "lib" | "main") => names[..names.len() - 1].to_vec(),
            _ => names.clone(),
        };
        let known: BTreeSet<Names> = texts.keys().map(place).collect();
        let module = |(names, text): (Names, String)| {
            let here = place(&names);
            let mut module = Module { folder: names[..names.len() - 1].join("/"), ..Module::default() };
            let text = program(&text);
            let (trees, code) = take_uses(&text);
            let mut uses = Vec::new();
            for tree in &trees {
                flatten(tree, &[], &mut uses);
            }
            for (name, path) in uses {
                let Some(path) = absolute(&known, &here, &path) else { continue };
                if name == "*" {
                    module.globs.push(path[..path.len() - 1].to_vec());
                } else {
                    module.names.insert(name, path.clone());
                    module.mentioned.push(path);
                }
            }
            let paths =
                code.split(|letter: char| !letter.is_alphanumeric() && letter != '_' && letter != ':');
            for path in paths.filter(|path| path.contains("::")) {
                let path: Names =
                    path.split("::").filter(|part| !part.is_empty()).map(str::to_owned).collect();
                let Some(first) = path.first() else { continue };
                let from_use = module.names.get(first).map(|start| [start, &path[1..]].concat());
                module.mentioned.extend(from_use.or_else(|| absolute(&known, &here, &path)));
            }
            (here, module)
        };
        Self(texts.into_iter().map(module).collect())
    }

    /// The module that holds what `path` names, through all re-exports.
    fn home(&self, path: &Names, depth: usize) -> Option<Names> {
        let length = (0..=path.len()).rev().find(|length| self.0.contains_key(&path[..*length]))?;
        let (module, rest) = (path[..length].to_vec(), &path[length..]);
        let Some(name) = rest.first().filter(|_| depth < 8) else { return Some(module) };
        let next = self.0[&module].names.get(name).filter(|next| *next != path);
        match next {
            Some(next) => self.home(&[next, &rest[1..]].concat(), depth + 1),
            None => Some(module),
        }
    }

    /// The folders of files that import each other, directly or through others.
    fn circles(&self) -> BTreeSet<BTreeSet<String>> {
        let imports: BTreeMap<&Names, BTreeSet<Names>> = self
            .0
            .iter()
            .map(|(here, module)| {
                let homes = module.mentioned.iter().filter_map(|path| self.home(path, 0));
                (here, homes.filter(|home| home != here).collect())
            })
            .collect();
        let all: BTreeMap<&Names, BTreeSet<&Names>> =
            imports.keys().map(|from| (*from, reached(&imports, from))).collect();
        let circle = |here: &Names| -> BTreeSet<String> {
            let others = all[here].iter().filter(|other| all[**other].contains(here));
            others.map(|other| self.0[*other].folder.clone()).collect()
        };
        self.0.keys().map(circle).filter(|folders| folders.len() > 1).collect()
    }
}

/// All modules that `from` imports, directly or through others.
fn reached<'a>(imports: &'a BTreeMap<&Names, BTreeSet<Names>>, from: &'a Names) -> BTreeSet<&'a Names> {
    let (mut seen, mut open) = (BTreeSet::new(), vec![from]);
    while let Some(next) = open.pop() {
        open.extend(imports.get(next).into_iter().flatten().filter(|one| seen.insert(*one)));
    }
    seen
}

/// The path from the root of the crate; `None` for items of other crates.
fn absolute(known: &BTreeSet<Names>, here: &Names, path: &Names) -> Option<Names> {
    let (first, rest) = path.split_first()?;
    match first.as_str() {
        "crate" => Some(rest.to_vec()),
        "super" => {
            let ups = path.iter().take_while(|part| *part == "super").count();
            Some([&here[..here.len().checked_sub(ups)?], &path[ups..]].concat())
        }
        _ => {
            let child = [&here[..], std::slice::from_ref(first)].concat();
            known.contains(&child).then(|| [&here[..], path].concat())
        }
    }
}

#[test]
fn no_circle_of_imports_crosses_folders() -> anyhow::Result<()> {
    for name in CRATES {
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(name).join("src");
        let read = Crate::read(&source)?;
        let imports: usize = read.0.values().map(|module| module.mentioned.len()).sum();
        ensure!(imports > 3, "{name}: only {imports} imports were found");
        let circles = read.circles();
        assert!(circles.is_empty(), "{name}: files in these folders import each other: {circles:?}");
    }
    Ok(())
}

#[test]
fn a_circle_is_found_through_re_exports() {
    let file = |name: &str, text: &str| (name.split('/').map(str::to_owned).collect(), text.to_owned());
    let below = file("state/hub", "\nuse std::fmt;\npub struct Hub;\n");
    let above = file("routes/send", "\nuse crate::state::{Hub as State, other};\npub fn send(_: State) {}\n");
    let state = file("state/mod", "\nmod hub;\npub use hub::Hub;\n");
    let routes = file("routes/mod", "\nmod send;\npub use send::send;\n");
    let sound = [below, above.clone(), state.clone(), routes.clone()];
    assert_eq!(Crate::of(BTreeMap::from(sound)).circles(), BTreeSet::new());
    let wrong = file("state/hub", "\npub struct Hub;\nfn go() { crate::routes::send(Hub); }\n");
    let circles = Crate::of(BTreeMap::from([wrong, above, state, routes])).circles();
    assert_eq!(circles, BTreeSet::from([BTreeSet::from(["routes".to_owned(), "state".to_owned()])]));
}

//! Finds the modules of a crate, and which others each of them imports.
//!
//! Every path counts as an import, whether it is in a `use` or in the code. A path is followed
//! through all re-exports. Code for tests and fuzz targets is skipped.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::tokens::{Token, tokenize};

/// Returns the text of a file, if it exists.
pub type Reader<'a> = &'a dyn Fn(&Path) -> Option<String>;

/// The segments of a path. Those of a module start below the crate's root.
pub type Segments = Vec<String>;

/// How many re-exports are followed. The limit ends the search among globs that import each other.
const HOPS_MAX: usize = 6;

/// How the attributes of code for tests and for fuzz targets begin.
const TEST_ATTRIBUTES: [&[&str]; 3] = [
    &["#", "[", "cfg", "(", "test", ")"],
    &["#", "[", "cfg", "(", "fuzzing", ")"],
    &["#", "[", "cfg", "(", "any", "(", "test", ",", "fuzzing", ")"],
];

const ITEM_KEYWORDS: [&str; 7] = ["const", "enum", "fn", "static", "struct", "trait", "type"];

#[derive(Default)]
pub struct Crate {
    modules: BTreeMap<Segments, Module>,
}

#[derive(Default)]
struct Module {
    /// The names that it defines, apart from its modules.
    items: BTreeSet<String>,
    /// The path behind each name that a `use` binds.
    bindings: BTreeMap<String, Segments>,
    /// The paths before each `::*`.
    globs: Vec<Segments>,
    /// Every path in it, with the file and line of its first occurrence.
    paths: BTreeMap<Segments, String>,
}

pub struct Import {
    pub from: Segments,
    pub to: Segments,
    /// The file and line.
    pub place: String,
}

impl Crate {
    pub fn load(root: &Path, read: Reader) -> Self {
        let mut source = Crate::default();
        let text = read(root).expect("the crate has a root");
        let scope = Scope {
            name: Vec::new(),
            file: root,
            folder: root.parent().expect("a file has a folder"),
            read,
        };
        source.add(&scope, &tokenize(&text));
        source
    }

    pub fn module_names(&self) -> impl Iterator<Item = &Segments> {
        self.modules.keys()
    }

    pub fn imports(&self) -> Vec<Import> {
        let mut imports = Vec::new();
        for (from, module) in &self.modules {
            for (path, place) in &module.paths {
                // The `use` that binds a name has already counted as its import.
                if matches!(&path[..], [name] if module.bindings.contains_key(name)) {
                    continue;
                }
                let mut visited = BTreeSet::new();
                self.follow(from, path, HOPS_MAX, &mut visited);
                imports.extend(visited.into_iter().map(|to| Import {
                    from: from.clone(),
                    to,
                    place: place.clone(),
                }));
            }
        }
        imports
    }

    /// Follows `path` from the module `start`, and adds the modules on the way to `visited`.
    /// Returns what the path names. `None` if that is not in this crate.
    fn follow(
        &self,
        start: &Segments,
        path: &[String],
        hops: usize,
        visited: &mut BTreeSet<Segments>,
    ) -> Option<Target> {
        let mut current = start.clone();
        for segment in path {
            match segment.as_str() {
                "crate" => current.clear(),
                "super" => drop(current.pop()),
                "self" => {}
                name => match self.look_up(&current, name, hops, visited)? {
                    Target::Module(module) => current = module,
                    Target::Item => return Some(Target::Item),
                },
            }
            visited.insert(current.clone());
        }
        Some(Target::Module(current))
    }

    /// What `name` means in the module `scope`.
    fn look_up(
        &self,
        scope: &Segments,
        name: &str,
        hops: usize,
        visited: &mut BTreeSet<Segments>,
    ) -> Option<Target> {
        let child = joined(scope, name);
        if self.modules.contains_key(&child) {
            return Some(Target::Module(child));
        }
        let module = &self.modules[scope];
        let hops = hops.checked_sub(1)?;
        if let Some(path) = module.bindings.get(name) {
            return self.follow(scope, path, hops, visited);
        }
        if module.items.contains(name) {
            return Some(Target::Item);
        }
        module.globs.iter().find_map(|glob| {
            let mut on_the_way = BTreeSet::new();
            let target = self.follow(scope, &joined(glob, name), hops, &mut on_the_way)?;
            visited.extend(on_the_way);
            Some(target)
        })
    }

    /// Adds the module that consists of `tokens`, and the modules that it declares.
    fn add(&mut self, scope: &Scope, mut tokens: &[Token]) {
        let mut module = Module::default();
        while let Some(first) = tokens.first() {
            let mut paths = Vec::new();
            let len = if TEST_ATTRIBUTES.iter().any(|it| starts_with(tokens, it)) {
                item_len(tokens)
            } else if first.text == "mod" {
                let len = item_len(tokens);
                self.add_child(scope, &tokens[..len]);
                len
            } else if first.text == "use" {
                1 + module.add_use(Vec::new(), &tokens[1..], &mut paths)
            } else if ITEM_KEYWORDS.contains(&first.text) {
                module.items.insert(tokens[1].text.to_owned());
                1
            } else if first.is_word() {
                let path = path_at(tokens);
                let len = 2 * path.len() - 1;
                // A lone word in lower case is a variable, even if a module has its name.
                if len > 1 || first.text.starts_with(char::is_uppercase) {
                    paths.push(path);
                }
                len
            } else {
                1
            };
            for path in paths {
                let place = || format!("{}:{}", scope.file.display(), first.line);
                module.paths.entry(path).or_insert_with(place);
            }
            tokens = &tokens[len..];
        }
        self.modules.insert(scope.name.clone(), module);
    }

    /// Adds the module of `mod name;` or of `mod name { … }`.
    fn add_child(&mut self, parent: &Scope, declaration: &[Token]) {
        let name = declaration[1].text;
        let folder = parent.folder.join(name);
        let scope = Scope { name: joined(&parent.name, name), folder: &folder, ..*parent };
        if let [_, _, _, body @ .., _] = declaration {
            return self.add(&scope, body);
        }
        let files = [folder.with_extension("rs"), folder.join("mod.rs")];
        let mut found = files.iter().filter_map(|file| Some((file, (parent.read)(file)?)));
        let (file, text) = found.next().expect("a module has a file of its name");
        self.add(&Scope { file, ..scope }, &tokenize(&text));
    }
}

/// What a path names.
enum Target {
    Module(Segments),
    Item,
}

/// Where a module is.
struct Scope<'a> {
    name: Segments,
    file: &'a Path,
    /// The folder of its modules.
    folder: &'a Path,
    read: Reader<'a>,
}

impl Module {
    /// Adds the `use` tree at the start of `tokens`, below `prefix`. Returns its length.
    fn add_use(&mut self, prefix: Segments, tokens: &[Token], paths: &mut Vec<Segments>) -> usize {
        match tokens[0].text {
            "{" => {
                let mut len = 1;
                while tokens[len].text != "}" {
                    len += self.add_use(prefix.clone(), &tokens[len..], paths);
                    len += usize::from(tokens[len].text == ",");
                }
                len + 1
            }
            "*" => {
                paths.push(prefix.clone());
                self.globs.push(prefix);
                1
            }
            word if tokens[1].text == "::" => {
                2 + self.add_use(joined(&prefix, word), &tokens[2..], paths)
            }
            word => {
                let (name, len) = match (word, tokens[1].text) {
                    (_, "as") => (tokens[2].text, 3),
                    ("self", _) => (prefix.last().expect("`self` has a prefix").as_str(), 1),
                    _ => (word, 1),
                };
                let path = joined(&prefix, word);
                self.bindings.insert(name.to_owned(), path.clone());
                paths.push(path);
                len
            }
        }
    }
}

fn joined(path: &[String], name: &str) -> Segments {
    [path, &[name.to_owned()]].concat()
}

fn starts_with(tokens: &[Token], texts: &[&str]) -> bool {
    let first = tokens.iter().take(texts.len());
    first.map(|token| token.text).eq(texts.iter().copied())
}

/// The words at the start of `tokens` that `::` connects.
fn path_at(tokens: &[Token]) -> Segments {
    let pairs = tokens[1..].as_chunks::<2>().0.iter();
    let further = pairs.take_while(|pair| pair[0].text == "::" && pair[1].is_word());
    let words = [tokens[0]].into_iter().chain(further.map(|pair| pair[1]));
    words.map(|word| word.text.to_owned()).collect()
}

/// The number of tokens in the item, field or statement at the start of `tokens`.
fn item_len(tokens: &[Token]) -> usize {
    let mut depth = 0;
    for (index, token) in tokens.iter().enumerate() {
        match (token.text, depth) {
            (";" | ",", 0) | ("}", 1) => return index + 1,
            (")" | "]" | "}", 0) => return index,
            ("(" | "[" | "{", _) => depth += 1,
            (")" | "]" | "}", _) => depth -= 1,
            _ => {}
        }
    }
    tokens.len()
}

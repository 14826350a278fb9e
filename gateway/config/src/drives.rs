//! Expands the list of a node's drives: `/mnt/d{1...6},/mnt/extra`.
//!
//! A data directory may be such a list too. `names_drives` decides that for the server and for all commands.
//!
//! Always true:
//! * a directory that holds data under the literal name of a list stays in use;
//! * a drive may hang, so drives are accessed only if such a directory exists.
//!
//! Elsewhere: MinIO's arguments (`minio::drives`), what the paths hold (`minikv-drives`).

use std::path::{Path, PathBuf};

use minikv_base::env::disk::is_system_entry;

use super::environment::Environment;
use super::error::ConfigError;
use super::{Config, home};

/// The limits of the file in which a node records its drives.
pub const MAX_DRIVES: usize = 200;
pub(crate) const MAX_PATH_BYTES: usize = 255;
/// The only place on a drive where a data directory may be.
pub const DATA_DIR_ON_DRIVE: &str = "minikv-data";

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DriveListError {
    #[error("the list of drives is empty; specify directories, such as '/mnt/d{{1...6}}'")]
    Empty,
    #[error(
        "`{0}` is not a valid pattern; write a range with three dots and the lower number first, such as '/mnt/d{{1...6}}'"
    )]
    Pattern(String),
    #[error("`{pattern}` expands to more than {limit} paths; use a smaller range")]
    TooLarge { pattern: String, limit: usize },
    #[error("more than {MAX_DRIVES} drives are listed, which is the limit for one node")]
    TooMany,
    #[error("drive {0} is listed twice; list each drive once")]
    ListedTwice(PathBuf),
    #[error("drive {inner} is inside drive {outer}; give each drive a directory of its own")]
    Nested { inner: PathBuf, outer: PathBuf },
    #[error(
        "the data directory {data_dir} is on drive {drive}, which holds only erasure-coded data; choose a directory on another \
         disk, or pass only the drives: minikv server '/mnt/d{{1...6}}'"
    )]
    HoldsDataDir { data_dir: PathBuf, drive: PathBuf },
    #[error("cannot use {path} as a drive: {why}")]
    Path { path: PathBuf, why: String },
}

/// The drives that a server is started with.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DriveSettings {
    /// Absolute paths, in the order in which they were listed.
    pub paths: Vec<PathBuf>,
    /// Whether there is no separate data directory. `Config::data_dir` is then the list of drives.
    pub hold_data_dir: bool,
    /// The number of drives of each node, if MinIO's distributed form lists them.
    pub per_node: Vec<usize>,
    /// The operator's confirmation to start a mirrored data directory that may be outdated.
    pub accept_data_loss: bool,
}

/// Expands a comma-separated list of paths and patterns to absolute paths.
pub fn expand(list: &str) -> Result<Vec<PathBuf>, DriveListError> {
    let paths = expand_items(items(list))?;
    if paths.is_empty() {
        return Err(DriveListError::Empty);
    }
    normalize(paths)
}

/// As `expand`, but an item may start with the home directory, as in the setting `drives`.
pub fn expand_with_home(
    list: &str,
    environment: &Environment,
) -> Result<Vec<PathBuf>, ConfigError> {
    let paths = absolute_paths(items(list), environment)?;
    if paths.is_empty() {
        return Err(DriveListError::Empty.into());
    }
    Ok(paths)
}

/// Whether a path stands for drives instead of one directory.
pub fn names_drives(path: &Path) -> bool {
    path.to_str().is_some_and(is_list) && !is_in_use(path)
}

/// Whether a directory contains more than a new file system and empty subdirectories do. An
/// unreadable directory counts, because it might.
pub fn is_in_use(dir: &Path) -> bool {
    let is_empty = |dir: PathBuf| std::fs::read_dir(dir).is_ok_and(|mut all| all.next().is_none());
    let is_unused =
        |entry: std::fs::DirEntry| is_system_entry(&entry.file_name()) || is_empty(entry.path());
    match std::fs::read_dir(dir) {
        Ok(mut entries) => !entries.all(|entry| entry.is_ok_and(is_unused)),
        Err(_) => dir.exists(),
    }
}

/// The drives that the server's `data-dir` lists, or `None` if it is one directory. `is_volume` is
/// set if the value came from MinIO's argument or variables.
pub(super) fn listed_by(data_dir: &Path, is_volume: bool) -> Option<Vec<String>> {
    let list = data_dir.to_str().filter(|text| is_list(text))?;
    let has_store = |pattern: &str| {
        let paths = expand_pattern(pattern, MAX_DRIVES);
        paths.is_ok_and(|paths| paths.iter().any(|path| is_in_use(Path::new(path))))
    };
    // Up to 0.5, a volume with a range was always expanded, and never split at commas.
    if is_volume
        && list.contains("...")
        && (list.contains(',') || is_in_use(data_dir))
        && has_store(list)
    {
        return Some(vec![list.to_owned()]);
    }
    names_drives(data_dir).then(|| items(list).map(str::to_owned).collect())
}

/// A warning if a directory with the literal name of a list holds data.
pub(super) fn literal_name_warning(data_dir: &Path, uses_drives: bool) -> Option<String> {
    let name = data_dir
        .to_str()
        .filter(|text| is_list(text) && is_in_use(data_dir))?;
    Some(if uses_drives {
        format!(
            "data-dir: using the drives {name}, but a directory with that literal name holds data too, and commands use \
             that one; rename the directory"
        )
    } else {
        format!(
            "data-dir: using the directory with the literal name {name} instead of the drives that it lists, because it \
             already holds data; stop the server, rename the directory, and specify the new name"
        )
    })
}

/// `{1..6}` counts, so that the missing dot is reported. `/srv/a,b` does not: it is more likely a
/// directory with a comma in its name than two drives.
fn is_list(text: &str) -> bool {
    let mut braces = text
        .split('{')
        .skip(1)
        .filter_map(|rest| rest.split('}').next());
    let is_absolute = |item: &str| item.starts_with('/') || home::is_in_home(Path::new(item));
    braces.any(|range| range.contains(".."))
        || (items(text).count() > 1 && items(text).all(is_absolute))
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',')
        .map(str::trim)
        .filter(|item| !item.is_empty())
}

/// The paths of the setting `drives`.
pub(super) fn paths_of(
    config: &Config,
    environment: &Environment,
) -> Result<Vec<PathBuf>, ConfigError> {
    absolute_paths(config.drives.iter().map(String::as_str), environment)
}

fn absolute_paths<'a>(
    items: impl Iterator<Item = &'a str>,
    environment: &Environment,
) -> Result<Vec<PathBuf>, ConfigError> {
    // Expand the home directory first, because `${HOME}` is not a range.
    let items = items.map(|item| {
        let item = home::expand("drives", Path::new(item), environment)?;
        Ok(item.to_string_lossy().into_owned())
    });
    let items: Vec<String> = items.collect::<Result<_, ConfigError>>()?;
    Ok(normalize(expand_items(items.iter().map(String::as_str))?)?)
}

/// Rejects a data directory that would make a drive unusable.
pub(super) fn check_apart(data_dir: &Path, drives: &[PathBuf]) -> Result<(), DriveListError> {
    // The server reports a data directory whose path cannot be resolved.
    let data_dir = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned());
    let holds = |drive: &&PathBuf| {
        data_dir.starts_with(drive) && !data_dir.starts_with(drive.join(DATA_DIR_ON_DRIVE))
    };
    match drives.iter().find(holds).cloned() {
        Some(drive) => Err(DriveListError::HoldsDataDir { data_dir, drive }),
        None => Ok(()),
    }
}

fn expand_items<'a>(items: impl Iterator<Item = &'a str>) -> Result<Vec<PathBuf>, DriveListError> {
    let mut paths = Vec::new();
    for item in items {
        let expanded = expand_pattern(item, MAX_DRIVES)?;
        paths.extend(expanded.into_iter().map(PathBuf::from));
        if paths.len() > MAX_DRIVES {
            return Err(DriveListError::TooMany);
        }
    }
    Ok(paths)
}

fn normalize(listed: Vec<PathBuf>) -> Result<Vec<PathBuf>, DriveListError> {
    let mut paths: Vec<PathBuf> = Vec::new();
    for path in listed {
        let unusable = |why: String| DriveListError::Path {
            path: path.clone(),
            why,
        };
        if path.to_string_lossy().contains("://") {
            let why = "a drive is a local directory; pass URLs as arguments of `minikv server`";
            return Err(unusable(why.to_owned()));
        }
        let absolute = std::path::absolute(&path).map_err(|error| unusable(error.to_string()))?;
        let absolute: PathBuf = absolute.components().collect();
        if absolute
            .to_str()
            .is_none_or(|text| text.len() > MAX_PATH_BYTES)
        {
            let why = format!("its absolute path must be UTF-8 of at most {MAX_PATH_BYTES} bytes");
            return Err(unusable(why));
        }
        for other in &paths {
            if *other == absolute {
                return Err(DriveListError::ListedTwice(absolute));
            }
            for (inner, outer) in [(other, &absolute), (&absolute, other)] {
                if inner.starts_with(outer) {
                    let (inner, outer) = (inner.clone(), outer.clone());
                    return Err(DriveListError::Nested { inner, outer });
                }
            }
        }
        paths.push(absolute);
    }
    Ok(paths)
}

/// Expands every `{FIRST...LAST}` in `pattern`. The last range varies fastest.
pub(super) fn expand_pattern(pattern: &str, limit: usize) -> Result<Vec<String>, DriveListError> {
    let invalid = || DriveListError::Pattern(pattern.to_owned());
    let (mut expanded, mut rest) = (vec![String::new()], pattern);
    while let Some((before, after)) = rest.split_once('{') {
        let (range, after) = after.split_once('}').ok_or_else(invalid)?;
        let range = NumberRange::parse(range).filter(|_| !before.contains('}'));
        let range = range.ok_or_else(invalid)?;
        if range.last - range.first >= (limit / expanded.len()) as u64 {
            let pattern = pattern.to_owned();
            return Err(DriveListError::TooLarge { pattern, limit });
        }
        let longer = expanded.iter().flat_map(|start| {
            let numbers = range.numbers();
            numbers.map(move |number| format!("{start}{before}{number}"))
        });
        (expanded, rest) = (longer.collect(), after);
    }
    if rest.contains('}') {
        return Err(invalid());
    }
    Ok(expanded.into_iter().map(|start| start + rest).collect())
}

/// As in MinIO, a range is hexadecimal if it contains a letter, and a leading zero pads all numbers
/// to the length of the last.
#[derive(Clone, Copy)]
struct NumberRange {
    first: u64,
    last: u64,
    width: usize,
    is_hex: bool,
}

impl NumberRange {
    fn parse(text: &str) -> Option<NumberRange> {
        let (first, last) = text.split_once("...")?;
        let digits = || first.chars().chain(last.chars());
        if !digits().all(|digit| digit.is_ascii_hexdigit()) {
            return None;
        }
        let is_hex = digits().any(|digit| !digit.is_ascii_digit());
        let number = |text| u64::from_str_radix(text, if is_hex { 16 } else { 10 }).ok();
        let has_zero = |text: &str| text.len() > 1 && text.starts_with('0');
        let is_padded = has_zero(first) || has_zero(last);
        let range = NumberRange {
            first: number(first)?,
            last: number(last)?,
            width: if is_padded { last.len() } else { 0 },
            is_hex,
        };
        (range.first <= range.last && range.width <= MAX_PATH_BYTES).then_some(range)
    }

    fn numbers(self) -> impl Iterator<Item = String> {
        let width = self.width;
        (self.first..=self.last).map(move |number| {
            if self.is_hex {
                format!("{number:0width$x}")
            } else {
                format!("{number:0width$}")
            }
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::sources::ConfigArguments;
    use crate::{ServerSettings, load};

    fn expanded(list: &str) -> String {
        let paths = expand(list).unwrap();
        let paths: Vec<_> = paths.iter().map(|path| path.to_str().unwrap()).collect();
        paths.join(" ")
    }

    fn with(environment: &[(&str, &str)]) -> Result<ServerSettings, ConfigError> {
        load(&ConfigArguments::default(), &Environment::of(environment))
    }

    #[test]
    fn patterns_and_lists_expand_as_in_minio() {
        assert_eq!(expanded("/d{9...11}"), "/d9 /d10 /d11");
        assert_eq!(expanded("/d{08...10}/x/"), "/d08/x /d09/x /d10/x");
        assert_eq!(expanded("/sd{b...d}"), "/sdb /sdc /sdd");
        assert_eq!(expanded("/{0...1}-{1...2}"), "/0-1 /0-2 /1-1 /1-2");
        assert_eq!(expanded("/a, /my disk,/d{3...3},"), "/a /my disk /d3");
        assert!(expand("relative").unwrap()[0].is_absolute());
        assert_eq!(expand("/d{1...200}").unwrap().len(), MAX_DRIVES);
    }

    #[test]
    fn invalid_lists_are_rejected_with_the_reason() {
        let long = format!("/{}", "x".repeat(MAX_PATH_BYTES));
        for (list, reason) in [
            (" , ", "is empty"),
            ("/d{1..6}", "three dots"),
            ("/d{6...1}", "lower number first"),
            ("/d{1...6", "not a valid pattern"),
            ("/d1...6}", "not a valid pattern"),
            ("/d{+1...6}", "not a valid pattern"),
            ("/d{0...18446744073709551615}", "more than 200 paths"),
            ("/{1...20}/{1...11}", "more than 200 paths"),
            ("/a{1...200},/b", "more than 200 drives"),
            ("/d{1...3},/./d2/", "drive /d2 is listed twice"),
            ("/d/inner,/d", "/d/inner is inside drive /d"),
            ("http://a/d", "local directory"),
            (&long, "at most 255 bytes"),
        ] {
            let error = expand(list).unwrap_err().to_string();
            assert!(error.contains(reason), "{list}: {error}");
        }
    }

    #[test]
    fn drives_setting_keeps_the_separate_data_directory() {
        let drives = ("MINIKV_DRIVES", "${HOME}/d{1...2},/x");
        let loaded = with(&[drives, ("HOME", "/home/a")]).unwrap();
        let paths = ["/home/a/d1", "/home/a/d2", "/x"].map(PathBuf::from);
        assert_eq!(loaded.drives.paths, paths);
        assert!(!loaded.drives.hold_data_dir);

        let on = |dir| with(&[("MINIKV_DRIVES", "/d{1...2}"), ("MINIKV_DATA_DIR", dir)]);
        assert!(on("/d1/minikv-data").is_ok() && on("/d11").is_ok());
        for dir in ["/d2", "/d2/data"] {
            assert!(on(dir).unwrap_err().to_string().contains("is on drive /d2"));
        }
        let error = with(&[("MINIKV_PARITY", "2")]).unwrap_err().to_string();
        assert!(error.contains("no drives"), "{error}");
    }

    /// The settings for `list` as a flag, a variable, a key in the file, an argument and MinIO's variable.
    fn from_every_source(list: &str) -> [Result<ServerSettings, ConfigError>; 5] {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), format!("data-dir = '{list}'")).unwrap();
        let flag = ConfigArguments {
            flags: vec![("data-dir", list.to_owned())],
            ..ConfigArguments::default()
        };
        let argument = ConfigArguments {
            directories: vec![list.to_owned()],
            ..ConfigArguments::default()
        };
        let home = ("HOME", "/home/a");
        [
            load(&flag, &Environment::of(&[home])),
            with(&[home, ("MINIKV_DATA_DIR", list)]),
            with(&[home, ("MINIKV_CONFIG", file.path().to_str().unwrap())]),
            load(&argument, &Environment::of(&[home])),
            with(&[home, ("MINIO_VOLUMES", list)]),
        ]
    }

    #[test]
    fn data_dir_lists_the_same_drives_in_every_source() {
        for (list, drives) in [
            ("/d{1...2}", &["/d1", "/d2"][..]),
            ("/d{1...2}/x/", &["/d1/x", "/d2/x"][..]),
            ("/d1,/d2", &["/d1", "/d2"][..]),
            ("/d{1...2},/x", &["/d1", "/d2", "/x"][..]),
            ("~/d{1...2}", &["/home/a/d1", "/home/a/d2"][..]),
            ("~/d1,~/d2", &["/home/a/d1", "/home/a/d2"][..]),
            ("/srv/a,b", &[][..]),
            ("/srv/{a}/../b", &[][..]),
        ] {
            let drives: Vec<PathBuf> = drives.iter().map(PathBuf::from).collect();
            for loaded in from_every_source(list) {
                let loaded = loaded.unwrap();
                assert_eq!(loaded.drives.paths, drives, "{list}");
                assert_eq!(loaded.drives.hold_data_dir, !drives.is_empty(), "{list}");
            }
        }
        for list in ["/d{1..6}", "/d{6...1}", "/d{1...6"] {
            for loaded in from_every_source(list) {
                let error = loaded.unwrap_err().to_string();
                assert!(error.contains("not a valid pattern"), "{error}");
            }
        }
    }

    #[test]
    fn literal_name_stays_in_use_only_if_it_holds_data() {
        let dir = tempfile::tempdir().unwrap();
        let literal = dir.path().join("d{1...2}");
        // For each source: whether the drives are used, and whether there is a warning.
        let outcomes = || {
            from_every_source(literal.to_str().unwrap()).map(|loaded| {
                let loaded = loaded.unwrap();
                let warns = loaded.warnings.iter().any(|line| line.contains("literal"));
                (loaded.drives.hold_data_dir, warns)
            })
        };
        std::fs::create_dir_all(literal.join("bucket")).unwrap();
        assert_eq!(outcomes(), [(true, false); 5]);
        std::fs::write(literal.join("identity"), "").unwrap();
        assert_eq!(outcomes(), [(false, true); 5]);

        // With two stores, each form opens the one that it created.
        std::fs::create_dir(dir.path().join("d2")).unwrap();
        std::fs::write(dir.path().join("d2/label"), "").unwrap();
        assert_eq!(
            outcomes(),
            [false, false, false, true, true].map(|uses| (uses, true))
        );
    }

    /// In a file, the confirmation would also apply to every later start.
    #[test]
    fn data_loss_cannot_be_accepted_in_the_config_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "accept-data-loss = true").unwrap();
        let error = with(&[("MINIKV_CONFIG", file.path().to_str().unwrap())]).unwrap_err();
        assert!(error.to_string().contains("--accept-data-loss"), "{error}");
        for (value, accepts) in [("true", true), ("false", false), ("", false)] {
            let loaded = with(&[("MINIKV_ACCEPT_DATA_LOSS", value)]).unwrap();
            assert_eq!(loaded.drives.accept_data_loss, accepts);
        }
        assert!(with(&[("MINIKV_ACCEPT_DATA_LOSS", "maybe")]).is_err());
    }
}

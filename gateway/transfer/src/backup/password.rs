//! Reads the password of an encrypted destination.
//!
//! Always true: the password does not depend on the editor that saved its file, and is never empty.

use std::path::{Path, PathBuf};

use minikv_config::{Environment, Secret, home, text_file};
use minikv_model::object::text::Syntax;

use minikv_client::exit::{Exit, Failure};

pub(crate) const FILE_VARIABLE: &str = "MINIKV_BACKUP_PASSWORD_FILE";
const VARIABLE: &str = "MINIKV_BACKUP_PASSWORD";

pub enum BackupPassword {
    /// Read at each use, so that a running schedule follows a change of the password.
    File(PathBuf),
    /// From a variable, or from a pipe, which can be read only once.
    Value(Secret),
}

impl BackupPassword {
    pub fn find(
        flag: Option<&Path>,
        environment: &Environment,
    ) -> Result<Option<BackupPassword>, Failure> {
        if let Some(file) = flag.or(environment.get(FILE_VARIABLE).map(Path::new)) {
            return BackupPassword::from_file(file, environment).map(Some);
        }
        environment.reject_empty(VARIABLE)?;
        let value = environment.get(VARIABLE);
        let value = value.map(|text| without_line_end(text, VARIABLE));
        Ok(value.transpose()?.map(BackupPassword::Value))
    }

    pub fn from_file(file: &Path, environment: &Environment) -> Result<BackupPassword, Failure> {
        let file = home::expand("the password file", file, environment)?;
        let secret = read(&file)?;
        if file.is_file() {
            return Ok(BackupPassword::File(file));
        }
        Ok(BackupPassword::Value(secret))
    }

    pub fn current(&self) -> Result<Secret, Failure> {
        match self {
            BackupPassword::File(file) => read(file),
            BackupPassword::Value(secret) => Ok(secret.clone()),
        }
    }
}

fn read(file: &Path) -> Result<Secret, Failure> {
    let source = format!("the password file {}", file.display());
    let text = text_file::read(file, Syntax::Plain).map_err(|cause| {
        Failure::new(Exit::Config, format!("cannot read {source}: {cause}"))
            .fix("specify a readable text file that contains the password")
    })?;
    without_line_end(&text, &source)
}

fn without_line_end(text: &str, source: &str) -> Result<Secret, Failure> {
    if text.trim().is_empty() {
        let failure = Failure::new(Exit::Config, format!("{source} is empty"));
        return Err(
            failure.fix("put the password in it; `openssl rand -base64 24` makes a new one")
        );
    }
    Ok(Secret::new(text.trim_end_matches(['\r', '\n'])))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn password_does_not_depend_on_how_its_file_was_saved() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let saved = |bytes: &[u8]| {
            std::fs::write(file.path(), bytes).unwrap();
            read(file.path())
        };
        let forms: [&[u8]; 5] = [
            b"a b ",
            b"a b \n",
            b"a b \r\n\r\n",
            b"\xef\xbb\xbfa b \r\n",
            b"\xff\xfea\0 \0b\0 \0\r\0\n\0",
        ];
        for bytes in forms {
            assert_eq!(saved(bytes).unwrap().expose(), "a b ");
        }
        let unusable: [&[u8]; 3] = [b"", b"\xef\xbb\xbf\r\n", b"caf\xe9"];
        for bytes in unusable {
            assert_eq!(saved(bytes).unwrap_err().exit, Exit::Config);
        }
    }
}

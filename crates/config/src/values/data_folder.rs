//! The folders in which hookgate keeps data.

use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};

use crate::declare::{Entry, ReadError, Reader, Value};

/// A relative path begins at the configuration file, so that the file leads to the same data from any working directory.
pub(crate) struct DataFolder(pub(crate) PathBuf);

impl Value for DataFolder {
    const KIND: &'static str = PathBuf::KIND;

    fn read(entry: Entry<'_>, reader: &mut Reader<'_>) -> Result<Self, ReadError> {
        let key = entry.key.clone();
        let path = <PathBuf as Value>::read(entry, reader)?;
        let beside_file = beside(&path, &reader.written.folder);
        if let (Ok(here), Ok(there)) = (path.canonicalize(), beside_file.canonicalize())
            && here != there
        {
            reader.errors.push(format!(
                "`{key}` may mean {} or {}, which both exist: set it to the absolute path of the right one",
                here.display(),
                there.display()
            ));
        }
        Ok(Self(resolve(path, &reader.written.folder)))
    }
}

/// The folder of the intake log. The container image's working directory is read-only, so it has another default.
///
/// A variable in the image would override the `intake.folder` of a configuration file.
pub(crate) struct IntakeFolder(pub(crate) PathBuf);

const DEFAULT_INTAKE_FOLDER: &str = "./hookgate-intake";
const IMAGE_INTAKE_FOLDER: &str = "/var/lib/hookgate-intake";

impl Value for IntakeFolder {
    const KIND: &'static str = PathBuf::KIND;

    fn read(entry: Entry<'_>, reader: &mut Reader<'_>) -> Result<Self, ReadError> {
        let DataFolder(path) = DataFolder::read(entry, reader)?;
        let is_writable = |folder: &str| access(folder, Access::WRITE_OK).is_ok();
        let is_unusable_default =
            path == Path::new(DEFAULT_INTAKE_FOLDER) && !path.exists() && !is_writable(".");

        if is_unusable_default && is_writable(IMAGE_INTAKE_FOLDER) {
            Ok(Self(IMAGE_INTAKE_FOLDER.into()))
        } else {
            Ok(Self(path))
        }
    }
}

fn beside(path: &Path, file_folder: &Path) -> PathBuf {
    file_folder.join(path.strip_prefix(".").unwrap_or(path))
}

/// The path stays relative to the working directory if it exists there, so that hookgate never starts empty beside its
/// data. It also does if it can't be created beside the file, as in `/etc`.
fn resolve(path: PathBuf, file_folder: &Path) -> PathBuf {
    let beside_file = beside(&path, file_folder);
    let is_usable = beside_file.exists() || access(file_folder, Access::WRITE_OK).is_ok();
    let is_working_directory = file_folder.as_os_str().is_empty()
        || file_folder.canonicalize().ok() == Path::new(".").canonicalize().ok();
    if is_usable && !is_working_directory && !path.exists() {
        beside_file
    } else {
        path
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_relative_path_begins_at_the_file_unless_the_working_directory_has_it() {
        let folder = std::env::temp_dir();
        let resolved = |path: &str| resolve(path.into(), &folder);

        assert_eq!(resolved("./no-data-yet"), folder.join("no-data-yet"));
        assert_eq!(resolved("./src"), Path::new("./src"));
        assert_eq!(resolved("/srv/no-data-yet"), Path::new("/srv/no-data-yet"));
    }
}

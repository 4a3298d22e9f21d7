//! Spells a setting for a remedy, in the form that the start has read its other settings in. A flag is no help to
//! a manager that passes only variables, and a configuration file overrides both.

/// The form in which a start reads its settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Spelling {
    Flag,
    /// A variable of this family: `ETCD` or `KEELSON`.
    Variable(&'static str),
    FileKey,
}

impl Spelling {
    /// The text that sets `flag` to `value`.
    pub fn set(self, flag: &str, value: &str) -> String {
        match self {
            Spelling::Flag if value == "true" => format!("--{flag}"),
            Spelling::Flag => format!("--{flag}={value}"),
            Spelling::Variable(family) => {
                format!("{family}_{}={value}", flag.to_uppercase().replace('-', "_"))
            }
            Spelling::FileKey => format!("`{flag}: {value}` in the configuration file"),
        }
    }
}

/// The forms of the settings that decide which data a member starts with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Remedies {
    pub import: Spelling,
    pub(crate) data_dir: Spelling,
}

impl Remedies {
    pub const FLAGS: Remedies = Remedies { import: Spelling::Flag, data_dir: Spelling::Flag };

    /// The text that enables the import of etcd's data.
    pub(crate) fn import(self) -> String {
        self.import.set("import-etcd-data", "true")
    }

    /// The text that selects the data directory `path`.
    pub(crate) fn data_dir(self, path: &str) -> String {
        self.data_dir.set("data-dir", path)
    }
}

//! A broker's wall clock, which libfaketime lets the lab set. Its other clocks stay real.

use std::path::Path;

pub(crate) struct WallClock {
    home: tempfile::TempDir,
    library: String,
}

impl WallClock {
    /// It begins at the real time. The error says what this machine lacks.
    pub(crate) fn new() -> Result<Self, String> {
        let places = [&format!("lib/{}-linux-gnu", std::env::consts::ARCH), "lib64", "lib"];
        let paths = places.map(|place| format!("/usr/{place}/faketime/libfaketimeMT.so.1"));
        let library = paths.into_iter().find(|path| Path::new(path).exists());
        let library = library.ok_or("libfaketime is not installed")?;
        let clock = Self { home: tempfile::tempdir().map_err(|error| error.to_string())?, library };
        clock.set(0).map_err(|error| error.to_string())?;
        Ok(clock)
    }

    /// The variables that make a process follow it.
    pub(crate) fn env(&self) -> Vec<(String, String)> {
        let file = self.home.path().join("clock").display().to_string();
        let env = [
            ("LD_PRELOAD", self.library.as_str()),
            ("FAKETIME_TIMESTAMP_FILE", &file),
            ("FAKETIME_CACHE_DURATION", "0"),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
            ("FAKETIME_DISABLE_SHM", "1"),
        ];
        env.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec()
    }

    /// Sets it to so many hours from the real time. The process may take a second to see that.
    pub(crate) fn set(&self, hours: i32) -> std::io::Result<()> {
        let [new, path] = ["clock.new", "clock"].map(|name| self.home.path().join(name));
        std::fs::write(&new, format!("{hours:+}h"))?;
        std::fs::rename(new, path)
    }
}

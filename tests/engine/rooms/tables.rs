//! Which room of each crate may know which: held against the sources, and against the tables of `docs/internals/modules.md`.

/// A crate's sources with the rules that they keep.
pub(super) struct House {
    /// Its folder in the workspace.
    pub(super) dir: &'static str,
    /// How the first line of its table in `docs/internals/modules.md` begins.
    pub(super) heading: &'static str,
    /// A room, and what it may use beyond itself and what is open to all. `room::Item` grants one item of a room.
    pub(super) table: &'static [(&'static str, &'static [&'static str])],
    /// What every room may use.
    pub(super) open_to_all: &'static [&'static str],
    /// What only some rooms may name, however they came by it.
    pub(super) reserved: &'static [(&'static str, &'static [&'static str], &'static str)],
    /// Paths that only some rooms may take: one part names a crate, several stand anywhere in a path.
    pub(super) paths: &'static [(&'static [&'static str], &'static [&'static str], &'static str)],
}

pub(super) const ENGINE: House = House {
    dir: "",
    heading: "| engine module |",
    table: &[
        ("fs", &[]),
        ("format", &[]),
        ("segment", &["fs", "format"]),
        ("recovery", &["fs", "format", "segment"]),
        ("log", &["fs", "segment", "recovery", "format"]),
        // Of segments, only how files are asked for and given back.
        (
            "pool",
            &[
                "fs",
                "format",
                "segment::source",
                "segment::SegmentSource",
                "segment::Spare",
                "segment::Reuse",
                "segment::Want",
                "segment::GivenUp",
                "segment::TakeError",
            ],
        ),
        // Plain data.
        ("limits", &[]),
        // Of the disk, only how much is free, and the kernel's files about memory.
        ("pressure", &["fs::FileSystem", "fs::Space", "fs::is_no_space", "fs::File", "limits"]),
        // Of pressure, its reading.
        ("admission", &["pressure"]),
        ("inspect", &["fs", "format", "segment", "recovery"]),
        ("repair", &["fs", "format", "segment", "recovery", "inspect"]),
        (
            "node",
            &[
                "fs",
                "format",
                "segment",
                "recovery",
                "log",
                "pool",
                "pressure",
                "admission",
                "inspect",
            ],
        ),
    ],
    // The permit is how admission's answer travels to the log.
    open_to_all: &["types", "error", "clock", "planted", "permit", "limits", "signal"],
    reserved: &[
        ("OsFileSystem", &["fs", "node"], "the real disk is handed in; only fs and node name it"),
        (
            "SystemClock",
            &["clock", "node"],
            "the real clock is handed in; only clock and node name it",
        ),
        ("Instant", &[], "elapsed time comes from clock::Clock"),
        ("SystemTime", &["clock"], "stamps come from clock::Clock"),
    ],
    paths: &[
        (
            &["Permit", "new"],
            &["admission"],
            "only admission makes a permit, so no write goes round it",
        ),
        (&["process", "id"], &[], "a process number outlives its process; locks are the kernel's"),
        (&["std", "fs"], &["fs"], "disk calls go through fs::FileSystem"),
        (&["nix"], &["fs", "clock"], "system calls have their room: fs, clock or signal"),
    ],
};

pub(super) const BROKER: House = House {
    dir: "broker/core",
    heading: "| broker module |",
    table: &[
        ("name", &[]),
        ("api", &["name"]),
        ("wire", &[]),
        ("json", &[]),
        ("frames", &["json", "wire"]),
        ("rpc", &["json"]),
        ("event", &["api", "name", "wire"]),
        ("boot", &["event"]),
        ("receipt", &["api", "event", "wire"]),
        ("message", &["api", "boot", "event", "name", "wire"]),
        ("logs", &["api"]),
        ("access", &["api", "boot"]),
        ("tls", &["api"]),
        ("timetable", &["api", "event", "message", "name"]),
        ("routing", &["api", "name"]),
        (
            "backup",
            &["access", "api", "event", "frames", "message", "name", "routing", "timetable"],
        ),
        ("catalogue", &["access", "api", "logs", "name", "routing"]),
        ("throttle", &["api", "boot", "event", "logs", "message", "name"]),
        ("state", &["api", "backup", "boot", "event", "name", "throttle", "timetable"]),
        ("schedule", &["api", "event", "state", "throttle"]),
        ("script", &["api", "frames"]),
        ("dedup", &["api", "boot", "event", "message", "wire"]),
        ("young", &["api", "event", "message"]),
        ("audit", &["api", "boot", "logs"]),
        ("activity", &["api", "name"]),
        ("feed", &[]),
        ("outcome", &["api", "backup", "boot", "event", "feed", "logs", "message", "name"]),
        ("rates", &["api", "audit", "boot", "logs"]),
        ("reserve", &["api", "boot", "catalogue", "event", "routing", "timetable"]),
        (
            "owner",
            &[
                "activity",
                "api",
                "audit",
                "backup",
                "boot",
                "catalogue",
                "event",
                "feed",
                "logs",
                "dedup",
                "message",
                "name",
                "outcome",
                "rates",
                "receipt",
                "reserve",
                "schedule",
                "script",
                "state",
                "throttle",
                "timetable",
                "young",
            ],
        ),
        (
            "broker",
            &[
                "access",
                "activity",
                "api",
                "audit",
                "backup",
                "boot",
                "catalogue",
                "dedup",
                "event",
                "feed",
                "json",
                "logs",
                "message",
                "name",
                "outcome",
                "owner",
                "rates",
                "receipt",
                "reserve",
                "routing",
                "rpc",
                "schedule",
                "script",
                "state",
                "throttle",
                "timetable",
            ],
        ),
        ("event_loop", &[]),
        ("machine", &[]),
        (
            "service",
            &[
                "access", "activity", "api", "backup", "broker", "feed", "json", "machine", "name",
                "outcome", "rates", "routing", "rpc", "tls",
            ],
        ),
        // What it names, others only reach by a macro.
        ("failpoints", &["api", "broker"]),
    ],
    open_to_all: &["bounds", "share", "task", "tree"],
    reserved: &[
        ("OsFileSystem", &["broker"], "the real disk is handed in; only the start names it"),
        (
            "SystemClock",
            &["broker", "machine", "tls"],
            "the real clock is handed in; only the start names it, and what no message depends on",
        ),
        ("Instant", &["broker", "service"], "elapsed time comes from boot::Time"),
        ("SystemTime", &[], "stamps come from boot::Time"),
    ],
    paths: &[
        (&["plimsoll", "segment"], &[], "the broker stores through the engine's front door"),
        (&["plimsoll", "recovery"], &["logs"], "the broker stores through the engine's front door"),
        (&["plimsoll", "format"], &[], "the broker stores through the engine's front door"),
        (&["nix"], &[], "system calls are the engine's and the command's"),
        (&["libc"], &[], "system calls are the engine's and the command's"),
        (
            &["std", "fs"],
            &["boot"],
            "disk calls go through the engine's file system; the boot's id is the kernel's",
        ),
    ],
};

/// The crate for HTTP. The compiler keeps it from the rate ledger and the routes to other nodes, which are private in the core.
pub(super) const HTTP: House = House {
    dir: "broker/http",
    heading: "",
    table: &[("http", &[])],
    open_to_all: &["plimsoll_broker_core"],
    reserved: &[("SystemTime", &[], "stamps come from the service")],
    paths: &[
        (&["access", "Right"], &[], "the service checks rights"),
        (&["plimsoll_cluster"], &[], "the service finds the node that leads a queue"),
        (&["libc"], &[], "system calls are the engine's and the command's"),
        (&["std", "fs"], &[], "disk calls go through the engine's file system"),
    ],
};

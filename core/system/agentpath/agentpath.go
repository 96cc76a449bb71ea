// Package agentpath computes an agentd installation's data and runtime directories, and names the files in
// them. The installer computes both directories once, from facts that it reads over SSH, and writes
// them into the service's arguments and into service.json. If an agentd command is run without these
// arguments, it computes the directories itself. The installer and agentd call Resolve with the same facts:
//
//   - Account, UID, Home: the account that SSH authenticated.
//   - DataHome: XDG_DATA_HOME in a login shell of that account, or empty.
//   - OS: linux or darwin.
//   - OSMachineID: the ID that the operating system gives the host. On linux it is the content of
//     /etc/machine-id or /var/lib/dbus/machine-id, or empty if neither exists. On darwin it is the
//     IOPlatformUUID that `ioreg -rd1 -c IOPlatformExpertDevice` prints. Every Mac has one, so an empty ID
//     means that ioreg failed, and Resolve returns an error.
//   - HasRunUserDir: whether /run/user/UID is a directory that the account owns.
//
// In user scope, the data directory's name is a digest of the OSMachineID, so that two hosts that share a
// home directory over NFS have separate installations. A Survey finds the directory after the OSMachineID
// has changed. The package accesses no files.
package agentpath

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"path"
	"strconv"
	"strings"
)

// An installation's scope says whether the agent runs as a user service or as a system service.
const (
	ScopeUser   = "user"
	ScopeSystem = "system"
)

// Facts holds the inputs to Resolve. The package comment describes the fields.
type Facts struct {
	Scope           string // ScopeUser or ScopeSystem
	OS              string
	Account         string
	UID             int
	Home            string
	DataHome        string
	OSMachineID     string
	HasRunUserDir   bool
	ExistingDataDir string // user scope only: an existing data directory found by a Survey, or ""
}

// Dirs holds the absolute paths of an installation's data and runtime directories.
type Dirs struct {
	Data    string
	Runtime string
}

// MaxRuntimeDirLen is the maximum path length for a runtime directory. It leaves room for the longest socket
// name, that of a session. A socket path must fit into sun_path: 104 bytes on darwin and 108 on linux,
// including the final NUL.
const MaxRuntimeDirLen = 103 - len("/s_0123456789.sock")

// TmpRuntimeDirPrefix is the path prefix for fallback runtime directories, which are used when all private locations
// are too long for socket paths. Because /tmp is shared, another account may create the directory first.
const TmpRuntimeDirPrefix = "/tmp/fleet-agent-"

// RootDataDir is the data directory of root's agent in system scope. fleet uses no other directory through sudo.
const RootDataDir = "/var/lib/fleet-agent/root"

// Names of the files and subdirectories in the data directory.
const (
	ServiceFile            = "service.json"
	InstallationFile       = "installation"
	SignersFile            = "signers"         // the keys whose signed statements the machine accepts
	OrderSignersFile       = "order-signers"   // the keys that can sign only orders
	LimitedSignersFile     = "limited-signers" // the keys that can sign only what their limits allow
	TeamListNumberFile     = "team-list"       // the number of the team's list that the signers follow
	TeamChainFile          = "team-chain"      // the signed lists of the team, and the keys that its members have added
	StagedTeamListsFile    = "team-staged"     // later lists of the team, which are not in force yet
	RemovedSignersFile     = "removed-signers" // when keys were removed, so that an older order cannot add them again
	LastLogRequestFile     = "log-request"     // the last log request that agentd answered
	OrderJournalFile       = "orders"          // the journal of orders, which also contains the private key that decrypts them
	JournalPublicKeyFile   = "orders.note"     // the public key of the journal, which shows when the journal was replaced
	OneTimeKeyFile         = "one-time-key"    // opens the orders that a team has sent before the machine joined
	SigningKeyFile         = "signing-key"     // the secret of the key with which the machine signs what it says
	LoginEnvFile           = "login.json"      // the environment, umask and resource limits with which orders run
	GroupsFile             = "groups"          // the account's group IDs, recorded so that the next agentd can detect a removed group
	RestartingFile         = "restarting"      // written before agentd exits for a restart; kept in the runtime directory instead
	BootCountFile          = "boots"           // how many boots the directory has seen, and the ID of the last one
	LastUnattendedBootFile = "unattended"      // the ID of the last boot that started the agent without a user
	StopLatchFile          = "latch"
	DrainFile              = "drain"        // while this file exists, the machine starts no new sessions
	ServiceDir             = "service"      // the scripts and state of some service managers
	DiskReserveDir         = "disk-reserve" // space for the records of repairs and removals of keys
	SessionsDir            = "sessions"
	WorkspacesDir          = "workspaces"
	VersionsDir            = "versions"
	CurrentLink            = "current"
	PreviousLink           = "previous" // symlink to the version that a rollback returns to
	LockFile               = "lock"
	LogDir                 = "log"
	LogFile                = "log/agentd.log"
	ServiceLogFile         = "log/service.log" // the agent's output, if the service manager keeps no log
	ProbeFactsFile         = "facts.json"      // what agentd tells its probes
	FactsDir               = "facts.d"         // files with K=V lines, which the machine reports to the plane
	HealthChecksDir        = "checks.d"        // the machine's own health checks
	FailingChecksFile      = "failing-checks"  // the names of the health checks that have a warning
	ReleasesFile           = "releases.json"   // the machine's version of each release
	ReleaseChecksDir       = "release-checks"  // the scripts that verify these versions
	ReleaseFilesDir        = "release-files"   // the archives of the current and previous versions
	SkippedVersionFile     = "held"            // names a failed or rolled-back version, which automatic updates skip
	ProbeBaselineFile      = "probe-baseline"  // the probes before the last update, until a canary has been judged by them
	RollbackRecordFile     = "rolled-back"     // names the version that the last rollback left, and the one that it restored
	CrashGuardFile         = "guard"           // the script that the service runs around agentd; see package crashguard
	NoRelaysFile           = "no-meetings"     // while this file exists, the machine refuses relays
	ActivityFile           = "activity.jsonl"  // who has done what; see package activitylog
	SudoAccessMarkerFile   = "through-sudo"    // people come through sudo, so the team's keys stay out of root's authorized_keys
	ListenAddressFile      = "listen"          // the loopback address of the agent's API, if it has one
)

// Names of the files in the runtime directory.
const (
	AgentSocket = "agent.sock"
	MintSocket  = "mint.sock"
)

// Resolve computes the directories of an installation.
func Resolve(f Facts) (Dirs, error) {
	switch f.Scope {
	case ScopeSystem:
		if f.Account == "" || strings.ContainsAny(f.Account, "/\x00") || strings.HasPrefix(f.Account, ".") {
			return Dirs{}, fmt.Errorf("cannot use the account name %q as a directory name", f.Account)
		}
		d := Dirs{Data: "/var/lib/fleet-agent/" + f.Account, Runtime: "/run/fleet-agent/" + f.Account}
		switch {
		case f.OS == "darwin": // a Mac has no /run, and not even root can create it
			d.Runtime = d.Data + "/run"
		case len(d.Runtime) > MaxRuntimeDirLen:
			d.Runtime = "/run/fleet-agent/" + strconv.Itoa(f.UID)
		}
		return d, nil
	case ScopeUser:
	default:
		return Dirs{}, fmt.Errorf("the scope must be user or system, not %q", f.Scope)
	}

	if f.OS == "darwin" && strings.TrimSpace(f.OSMachineID) == "" {
		return Dirs{}, errors.New("cannot resolve data directory: ioreg does not report the UUID of the Mac (IOPlatformUUID)")
	}

	base := f.DataHome
	if !path.IsAbs(base) { // the XDG specification says to ignore a relative path
		if !path.IsAbs(f.Home) {
			return Dirs{}, errors.New("cannot resolve data directory: the account has no home directory")
		}
		base = path.Join(f.Home, ".local/share")
	}

	d := Dirs{Data: path.Join(base, "fleet-agent", OSMachineIDDigest(f.OSMachineID))}
	if f.ExistingDataDir != "" {
		d.Data = f.ExistingDataDir
	}

	return withUserRuntimeDir(d, f), nil
}

// WithRuntimeOutsideRunUser returns the directories for a user-scope agent that runs outside systemd's user manager. Such
// an agent cannot use /run/user/UID, which disappears when the user manager ends.
func (d Dirs) WithRuntimeOutsideRunUser(uid int) Dirs { return withUserRuntimeDir(d, Facts{UID: uid}) }

// FallbackWriteDir returns the directory to write files to when the data directory is full or read-only. Normally this is the
// runtime directory. If the runtime directory is inside the data directory, FallbackWriteDir returns a path in /dev/shm or
// /tmp instead. Another account may have created that path first, so callers must check its owner.
func (d Dirs) FallbackWriteDir(goos string) string {
	switch {
	case d.Runtime != d.Data+"/run":
		return d.Runtime
	case goos == "linux":
		return "/dev/shm/fleet-agent-" + d.shortID() // not /tmp, which in a container shares the home directory's disk
	}
	return TmpRuntimeDirPrefix + d.shortID()
}

// shortID returns a few characters that distinguish the installation from others on its host.
func (d Dirs) shortID() string {
	sum := sha256.Sum256([]byte(d.Data))
	return hex.EncodeToString(sum[:4])
}

// withUserRuntimeDir fills in d.Runtime for a user-scope installation.
func withUserRuntimeDir(d Dirs, f Facts) Dirs {
	short := d.shortID()
	switch {
	case f.HasRunUserDir:
		d.Runtime = fmt.Sprintf("/run/user/%d/fleet-agent-%s", f.UID, short)
	case len(d.Data)+len("/run") <= MaxRuntimeDirLen:
		d.Runtime = d.Data + "/run"
	default:
		d.Runtime = fmt.Sprintf("%s%d-%s", TmpRuntimeDirPrefix, f.UID, short)
	}
	return d
}

// OSMachineIDDigest hashes the trimmed OS machine ID with SHA-256 and returns the first 16 hexadecimal digits. If there
// is no ID, it returns "local".
func OSMachineIDDigest(machineID string) string {
	id := strings.TrimSpace(machineID)
	if id == "" || id == "uninitialized" {
		return "local"
	}
	sum := sha256.Sum256([]byte(id))
	return hex.EncodeToString(sum[:8])
}

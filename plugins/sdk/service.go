package sdk

import (
	"context"
	"io/fs"
	"path"
	"time"
)

// ServiceManager registers fleet's agent as a service on a machine, and starts, stops and inspects that
// service. The plugin runs on the user's workstation or on the machine, and reaches the machine only through Host.
//
// fleet also registers short-lived helper services with another Spec.Name and Spec.Argv, so derive the names of the
// service and its files from Spec.Name.
//
// Calling a method twice must have the same effect as calling it once. A method that the
// service manager cannot support returns ErrUnsupported.
//
// A plugin also uses Description.Needs and Detection.Linger to declare what its services require to survive
// logouts and reboots.
type ServiceManager interface {
	// Detect reports whether this service manager can run the agent on the machine, and how
	// suitable it is. It must not change anything.
	Detect(ctx context.Context, h Host) (Detection, error)
	// Render returns the files that register the service. The same facts and spec must always
	// give the same files. fleet shows, compares and writes the files, and removes them
	// later. Render must return an error if the files cannot express the spec exactly.
	Render(ctx context.Context, f Facts, s Spec) (Rendered, error)
	// Reload makes the service manager read the files that fleet wrote or removed. The next Restart must use
	// the changed files. Reload may also start or restart the service, provided that the agent stays down while
	// Spec.Latch exists.
	Reload(ctx context.Context, h Host, s Spec) error
	// Enable makes the service start when the machine boots. fleet writes the files before it calls Enable. If the
	// service cannot start at boot, Enable returns an error that explains why and wraps ErrUnsupported. fleet shows
	// this error and still calls Start. fleet also calls Enable while a disk image is built, when the service manager
	// is not running, so leave commands that need it to Reload and Start.
	Enable(ctx context.Context, h Host, s Spec) error
	// Start starts the service if it is not running. It does not have to wait until the service runs, because
	// fleet checks that with Status.
	Start(ctx context.Context, h Host, s Spec) error
	// Stop stops the main process of the service and no other process. The service
	// stays down until it is started again or the machine boots.
	Stop(ctx context.Context, h Host, s Spec) error
	// Restart stops and starts the service.
	Restart(ctx context.Context, h Host, s Spec) error
	// Status returns the state of the service, or StateUnknown if the plugin cannot find
	// out the state.
	Status(ctx context.Context, h Host, s Spec) (Status, error)
	// Logs returns the last lines of the service's log.
	Logs(ctx context.Context, h Host, s Spec, lines int) ([]byte, error)
	// Linger reports whether the services of the account keep running after its last logout. If `enable` is
	// true, Linger first enables lingering for the account.
	Linger(ctx context.Context, h Host, s Spec, enable bool) (Linger, error)
	// Disable stops the service and undoes Enable. fleet then removes the files and
	// calls Reload.
	Disable(ctx context.Context, h Host, s Spec) error
}

// ServiceDefaults implements the optional methods of ServiceManager. Embed it, and override what you need.
type ServiceDefaults struct{}

// Reload does nothing, which suits a service manager that reads its files at each start.
func (ServiceDefaults) Reload(context.Context, Host, Spec) error { return nil }

// Logs returns ErrUnsupported, so that fleet reads Spec.LogFile.
func (ServiceDefaults) Logs(context.Context, Host, Spec, int) ([]byte, error) {
	return nil, ErrUnsupported
}

// Linger returns ErrUnsupported, which suits a service that does not depend on logins.
func (ServiceDefaults) Linger(context.Context, Host, Spec, bool) (Linger, error) {
	return Linger{}, ErrUnsupported
}

// Scope says whether a service belongs to an account or to the system.
type Scope string

// Values of Scope.
const (
	ScopeUser   Scope = "user"   // the service belongs to the account; registering it needs no root rights
	ScopeSystem Scope = "system" // the service belongs to the system and runs as the account; registering it needs root rights
)

// Spec describes the service to register. It contains no secret and no environment
// variables.
type Spec struct {
	Name         string // such as fleet-agent, without a suffix; it matches [A-Za-z0-9._-]{1,63}
	Scope        Scope
	User         string        // the account that the service runs as
	Argv         []string      // the absolute path of the program, and its arguments
	DataDir      string        // absolute path of the agent's data directory
	RuntimeDir   string        // absolute path of the agent's socket directory; the service manager must create it (mode 0700) if the account cannot
	LogFile      string        // absolute path of the agent's log, used if the service manager keeps none; fleet creates the parent directory
	Latch        string        // absolute path; while this file exists, the service must not start by itself
	StartTimeout time.Duration // whole seconds, up to one hour
	StopTimeout  time.Duration // whole seconds, up to one hour
	// Details is Detection.Details from when the service was registered. It is empty if Detect found nothing, as in
	// a conformance test on a workstation, so provide defaults.
	Details map[string]string
}

// SharedHomeFile returns the path of a file that exists if another host has used the account's home directory, for
// example over NFS. Only an installation in ScopeUser has this file.
func (s Spec) SharedHomeFile() string { return path.Join(path.Dir(s.Latch), "shared") }

// GuardFile returns the path of a shell script that takes the machine back to its previous version if the agent's
// program is damaged or keeps crashing. A service should run it with /bin/sh, as the service's account:
//
//   - before each start of Argv, with the argument "starting";
//   - if it can, after each end, with "ended" and the exit code or the name of the signal, such as KILL.
//
// The service must start the agent even if the script is missing or fails.
func (s Spec) GuardFile() string { return path.Join(path.Dir(s.Latch), "guard") }

// Detection is the result of ServiceManager.Detect.
type Detection struct {
	Score          int     // from 0 (cannot run the agent) to 100 (the system's native service manager)
	Reason         string  // a sentence that explains the score
	Scopes         []Scope // the scopes that the account can use with its current privilege
	SparesSessions bool    // stopping the service does not stop sessions, which are child processes of the agent
	LatchAware     bool    // the service manager does not start the service while Spec.Latch exists
	Logs           bool    // the method ServiceManager.Logs is supported
	Linger         bool    // a service in ScopeUser needs lingering, as if Description.Needs contained NeedLinger
	Version        string  // version of the service manager, to show to people
	// Details passes what Detect found, such as a directory, to the other methods as Spec.Details. It can have 16
	// entries, with keys of up to 64 bytes and values of up to 1,024, and no control characters.
	Details map[string]string
}

// Rendered is the result of ServiceManager.Render.
type Rendered struct {
	Files   []File
	Unit    string   // the service manager's name for the service, such as fleet-agent.service
	Caveats []string // limitations on this machine, one sentence each
	// StartArgv, StopArgv and RestartArgv are the commands that control the service from the machine itself.
	// They run as the service's account, without a shell. If the start needs root and the account is not
	// root, use WithSudo for StartArgv. Leave the other commands empty if they would need root.
	//
	// fleet start needs StartArgv. If a system service has none, and Start runs exactly one command, as root,
	// fleet records that command.
	StartArgv, StopArgv, RestartArgv []string
}

// WithSudo returns a command that runs argv as root if the account can use sudo without a password. If it cannot,
// fleet shows the command to the person.
func WithSudo(argv ...string) []string { return append([]string{"sudo", "-n"}, argv...) }

// File is a file that fleet writes to a machine.
type File struct {
	Path    string      // absolute path
	Mode    fs.FileMode // permission bits
	Owner   string      // "root" or the account's name; missing parent directories get mode 0755 (root) or 0700 (account)
	Content []byte
}

// State is the state of a service.
type State string

// Values of State.
const (
	StateUnknown  State = "unknown"  // the plugin cannot find out the state
	StateRunning  State = "running"  // the main process runs and is ready
	StateStarting State = "starting" // starting, or waiting for the next attempt to start
	StateStopped  State = "stopped"  // not running until a person starts it or the machine boots
	StateFailed   State = "failed"   // not running, because it failed
	StateAbsent   State = "absent"   // the service is not registered
)

// Status is the result of ServiceManager.Status.
type Status struct {
	State    State
	PID      int       // process ID of the main process, or 0 if there is none
	Since    time.Time // when the service entered this state, or zero if that is unknown
	LastExit *int      // exit code of the last run, or nil if it is unknown; 128 plus the signal number if a signal killed it
	AtBoot   bool      // the service starts at boot (or at login, for ScopeUser without lingering)
	Detail   string    // the service manager's description of the state, to show to people
}

// Linger is the result of ServiceManager.Linger.
type Linger struct {
	Enabled bool   // the account's services keep running after its last logout
	Remedy  string // the command that an administrator must run, if the account is not allowed to enable lingering
}

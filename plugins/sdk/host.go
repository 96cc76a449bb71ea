package sdk

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"time"
)

// Host gives a plugin access to one machine, with the rights of one account. During an install, the machine is
// remote, and the calls use a person's SSH connection. For a probe on an installed machine, the calls are
// local. A Host is safe for concurrent use.
//
// A method returns fs.ErrNotExist if a path or program does not exist, ErrDenied if the
// account lacks the rights or the current Phase does not allow the call, and ErrUnreachable
// if the connection to the machine is lost. Use errors.Is to test for these errors. Every
// method returns soon after its context ends.
type Host interface {
	// Facts returns what fleet knows about the machine. fleet collects the facts only once,
	// so the call is fast.
	Facts(ctx context.Context) (Facts, error)

	// Statfs describes the file system that contains an absolute path. If the path does
	// not exist, Statfs describes the file system of its nearest existing parent.
	Statfs(ctx context.Context, path string) (FSStat, error)

	// Run runs a program without a shell, and waits for it. A nonzero exit code is a result and not an error. An
	// error means that the program did not run, or that its exit code is unknown. In PhaseUnconfirmed and
	// PhaseExamine, Run accepts only the commands in Description.Commands, never as root and never with input.
	//
	// Name your own programs by absolute path, because the environment varies. Over SSH, it is that of an SSH command.
	// On the machine itself, it has only HOME, USER, LOGNAME, LC_ALL=C and the PATH of the agent's service.
	Run(ctx context.Context, c Command) (Result, error)

	// ReadFile reads at most `limit` bytes from the start of a file. A limit of 0 means DefaultRead, and limits
	// are capped at MaxRead. The second result is true if the file is longer.
	ReadFile(ctx context.Context, path string, limit int) ([]byte, bool, error)

	// Stat describes a file. It does not follow a symbolic link.
	Stat(ctx context.Context, path string) (FileInfo, error)

	// Progress shows the person one line of text about what the plugin is waiting
	// for. The host is allowed to ignore the call.
	Progress(ctx context.Context, message string)
}

// Output runs a command and returns its standard output without surrounding white space. Unlike Host.Run, it turns a
// nonzero exit code into an error, which quotes what the program printed.
func Output(ctx context.Context, h Host, c Command) (string, error) {
	r, err := h.Run(ctx, c)
	if err == nil && r.Exit != 0 {
		printed := strings.TrimSpace(string(r.Stdout) + string(r.Stderr))
		err = fmt.Errorf("%s failed with exit code %d: %s", c.Argv[0], r.Exit, strings.ToValidUTF8(printed, "?"))
	}
	return strings.TrimSpace(string(r.Stdout)), err
}

// Exists reports whether a path exists on the machine. It returns an error only if it cannot tell.
func Exists(ctx context.Context, h Host, path string) (bool, error) {
	_, err := h.Stat(ctx, path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// Size limits for Host methods, in bytes.
const (
	DefaultRead = 64 << 10 // default limit for ReadFile, and for each output stream of Run
	MaxRead     = 1 << 20  // largest limit for ReadFile, and for each output stream of Run
	MaxStdin    = 64 << 10 // size limit for Command.Stdin
)

// ClampRead turns a requested size limit into the effective one, in bytes: 0 becomes DefaultRead, and anything
// above MaxRead becomes MaxRead.
func ClampRead(limit int) int {
	switch {
	case limit <= 0:
		return DefaultRead
	case limit > MaxRead:
		return MaxRead
	}
	return limit
}

// Privilege says whether an account can act as root.
type Privilege string

// Values of Privilege.
const (
	PrivilegeNone Privilege = "none" // the account cannot act as root
	PrivilegeSudo Privilege = "sudo" // sudo works without a password
	PrivilegeRoot Privilege = "root" // the account is root
)

// Phase says what fleet is doing on a machine. It determines which commands Host.Run accepts.
type Phase string

// Values of Phase.
const (
	PhaseUnconfirmed Phase = "unconfirmed" // the host key is not confirmed; Host.Run accepts only the commands in Description.Commands
	PhaseExamine     Phase = "examine"     // the host key is confirmed, but the plugin must not change anything yet
	PhaseChange      Phase = "change"      // a person asked for a change, such as an install, so the plugin may modify the machine
	PhaseResident    Phase = "resident"    // the plugin runs on the machine itself, on a schedule
)

// Facts describes a machine and one account on it.
type Facts struct {
	OS        string            // the value of GOOS: linux or darwin
	Arch      string            // the value of GOARCH: amd64, arm64 or arm
	OSRelease map[string]string // the fields of /etc/os-release, without quotes
	Init      string            // the name of process 1, such as systemd
	UID       uint32
	User      string
	Home      string // absolute path of the home directory
	Privilege Privilege
	Phase     Phase
	// ClockOffset is the machine's wall clock minus a reference clock, or nil if the two clocks were not
	// compared. The reference is the plane's clock on an installed machine, and the workstation's clock during
	// an install.
	ClockOffset *time.Duration
	// DataDir is the absolute path of the agent's data directory. Before an
	// install, it is the path at which an install would create the directory.
	DataDir string
	// CredentialWriteError says why the last attempt to store the machine's
	// credential failed. It is empty if the attempt succeeded.
	CredentialWriteError string
	Scope                Scope  // scope of the agent's service; empty if it is not known yet
	ServiceManager       string // name of the service manager plugin; empty if it is not known yet
	// ServiceNeeds lists the conditions that the agent's service requires to survive logouts and reboots. The
	// values are the Need constants that the service manager declares. NeedLinger and NeedLogin apply only in
	// ScopeUser.
	ServiceNeeds []string
}

// FSStat describes a file system.
type FSStat struct {
	BytesTotal, BytesFree uint64 // BytesFree is how many bytes the account can still use
	FilesTotal, FilesFree uint64 // number of inodes; FilesTotal is 0 if there is no limit
	ReadOnly              bool
}

// Command is a program for Host.Run.
type Command struct {
	Argv   []string // the program and its arguments; a program without an absolute path must be in PATH
	AsRoot bool     // run as root, or fail with ErrDenied; uses passwordless sudo over SSH, but an installed probe never gets sudo
	Stdin  []byte   // standard input, at most MaxStdin bytes; never a secret
	Limit  int      // size limit for each output stream, in bytes; see ClampRead
}

// Result contains the exit code and output of a program that Host.Run has run.
type Result struct {
	Exit      int // exit code; 128 plus the signal number if a signal killed the program
	Stdout    []byte
	Stderr    []byte
	Truncated bool // Stdout or Stderr exceeded Command.Limit
}

// FileInfo is the result of Host.Stat.
type FileInfo struct {
	Mode     fs.FileMode // permission bits, and the type bits fs.ModeDir, fs.ModeSymlink and fs.ModeIrregular
	Size     int64
	UID      uint32
	Modified time.Time
}

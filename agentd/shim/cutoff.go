package shim

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/protocol/wire/frame"
)

// Files in a session's directory that describe how the job is ended. None of them needs a data block, so they can be
// created on a full disk.
const (
	// CutOffFile is a symbolic link whose target is the cause, such as wire.OrderTimedOut. It exists before the exit
	// record does.
	CutOffFile = "cutoff"
	// StopFile is empty. agentd creates it before it sends SIGTERM, to say that SIGKILL must follow after KillAfter.
	StopFile = "stop"
	// SurvivorsFile is empty. The session host creates it if SIGKILL has not ended the whole job.
	SurvivorsFile = "survivors"
)

// KillAfter is how long a job that was told to end has until it gets SIGKILL.
const KillAfter = 10 * time.Second

// terminationSignals are the signals with which a person asks a program to end.
var terminationSignals = []syscall.Signal{unix.SIGTERM, unix.SIGKILL, unix.SIGINT, unix.SIGQUIT, unix.SIGHUP}

// signalNumber returns the signal with this name, or 0. The "SIG" prefix is optional.
func signalNumber(name string) syscall.Signal {
	return unix.SignalNum("SIG" + strings.TrimPrefix(strings.ToUpper(name), "SIG"))
}

// IsTerminationSignal reports whether a request to send the named signal cuts off the session's job.
func IsTerminationSignal(name string) bool {
	return slices.Contains(terminationSignals, signalNumber(name))
}

// RecordCutOff records why the job of the session in dir is cut off. The first cause is kept, and `first` reports
// whether it is this one.
func RecordCutOff(dir, cause string) (first bool, err error) {
	err = os.Symlink(cause, filepath.Join(dir, CutOffFile))
	if errors.Is(err, fs.ErrExist) {
		return false, nil
	}
	return err == nil, err
}

// ReadCutOff returns the cause that RecordCutOff has recorded, or "".
func ReadCutOff(dir string) string {
	cause, _ := os.Readlink(filepath.Join(dir, CutOffFile))
	return cause
}

// ShutdownFile is an empty file in a session's directory. It says that agentd has seen the machine begin to shut down while
// the session ran.
const ShutdownFile = "shutdown"

// endedByShutdown returns the value for exit.EndedByShutdown. It needs ShutdownFile, because a stray SIGTERM to the session host must
// not turn a success into a failure. `cause` counts only if none is recorded, because a session host takes agentd's signal for a kill.
func endedByShutdown(dir, cause string, exit frame.ExitStatus) bool {
	if !HasMarker(dir, ShutdownFile) {
		return false
	}
	if result, carried := ReadResult(filepath.Join(dir, ResultFile)); carried {
		return result.CauseCode == wire.OrderShutDown
	}
	if cause = cmp.Or(ReadCutOff(dir), cause); cause != "" {
		return cause == wire.OrderShutDown
	}
	return exit.SessionHostGone || exit.Signal != ""
}

// CreateMarker creates an empty file in a session's directory. An existing file keeps its modification time.
func CreateMarker(dir, name string) error {
	f, err := os.OpenFile(filepath.Join(dir, name), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	return f.Close()
}

// HasMarker reports whether CreateMarker has created the file.
func HasMarker(dir, name string) bool {
	_, err := os.Lstat(filepath.Join(dir, name))
	return err == nil
}

// handleSignalRequest answers a request for a signal. The request comes from agentd, and not from an attached client.
func (s *session) handleSignalRequest(name string) error {
	switch sig := signalNumber(name); {
	case s.cmd == nil:
		return errJobEnded
	case sig == unix.SIGTERM && !s.isDirRemoved() && HasMarker(s.cfg.SessionDir, StopFile):
		return s.cmd.job.terminate(wire.OrderStopped)
	case IsTerminationSignal(name):
		return s.cmd.job.cutOffWithSignal(sig)
	}
	return s.cmd.job.signalGroupByName(name)
}

// writeCutOffMarkers tells agentd how far the end of the job has come.
func (s *session) writeCutOffMarkers(p terminationState) {
	if p.cutOffCause == "" || s.isDirRemoved() {
		return
	}
	RecordCutOff(s.cfg.SessionDir, p.cutOffCause)
	setSurvivorsMarker(s.cfg.SessionDir, p.hasSurvivors)
}

func setSurvivorsMarker(dir string, survivors bool) {
	if survivors {
		CreateMarker(dir, SurvivorsFile)
	} else {
		os.Remove(filepath.Join(dir, SurvivorsFile))
	}
}

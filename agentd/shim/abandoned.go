package shim

import (
	"os"
	"path/filepath"

	"fleet.example/fleet/agentd/outputspool"
)

// A session is abandoned if its reader has closed the pipe, which agentd records, or if its session host has hung up. agentd
// deletes the output of an abandoned, unnamed session once the session host is gone (R34).

// AbandonedFile is an empty file in a session's directory. It says that nobody will return for the output.
const AbandonedFile = "abandoned"

func (s *session) markAbandoned() {
	if s.lockFile != nil && !s.isDirRemoved() {
		CreateMarker(s.cfg.SessionDir, AbandonedFile) // without the mark, the output stays as long as any other
	}
}

// ForgetIfAbandoned deletes the output of an abandoned, unnamed foreground session that has ended. It leaves any other session alone.
func ForgetIfAbandoned(dir string) error {
	if !HasMarker(dir, AbandonedFile) || HostStateOf(dir) != StateGone {
		return nil
	}

	exit, err := ReadExit(dir)
	if err != nil { // the session host was killed, so the output may be all that explains the end
		return nil
	}
	if !exit.ForgetsOutput && !exit.ForgetsIfWatched {
		return nil
	}

	stored, err := outputspool.Open(filepath.Join(dir, SpoolDir))
	if err != nil {
		return err
	}
	if err := stored.Forget(); err != nil {
		return err
	}

	forgetScreen(dir)
	CreateMarker(dir, ReadMarkFile)              // without the mark, the empty session only stays longer
	os.Remove(filepath.Join(dir, AbandonedFile)) // otherwise the next call repeats the work
	return nil
}

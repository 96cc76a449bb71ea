package cli

import (
	"os/exec"
	"strconv"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/lock"
)

// installCanLock reports whether the shell of an install gets the lock. The shell ends at once.
func installCanLock(t *testing.T, data string) bool {
	shell := exec.Command("sh", "-c", lock.Script, "sh", data)
	out, _ := shell.CombinedOutput()
	err := lock.ScriptError(shell.ProcessState.ExitCode(), string(out))
	if err != nil && fault.Of(err).Code != lock.CodeHeld {
		t.Fatalf("taking the lock: got %v, want success or a held lock", err)
	}
	return err == nil
}

func TestEnrollLendsLockOnlyWhileChildRuns(t *testing.T) {
	data := t.TempDir()
	l, err := lockForEnroll(t.Context(), data)
	if err != nil {
		t.Fatal(err)
	}
	if installCanLock(t, data) {
		t.Error("an install got the lock of an enrollment")
	}

	child := func() error {
		if !installCanLock(t, data) {
			t.Error("the child cannot take the lock")
		}
		return nil
	}

	if err := l.releaseDuring(t.Context(), func() { t.Error("waiting for a child that has ended") }, child); err != nil {
		t.Fatal(err)
	}
	if installCanLock(t, data) {
		t.Error("the enrollment has not taken the lock back")
	}

	l.release()
	if !installCanLock(t, data) {
		t.Error("the lock is held after the enrollment")
	}
}

func TestEnrollIsRefusedWhileAnotherProcessHoldsLock(t *testing.T) {
	holder := exec.Command("cat") // a contender writes to the holder's standard error, so it must not be go test
	input, err := holder.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := holder.Start(); err != nil {
		t.Fatal(err)
	}
	defer holder.Wait()
	defer input.Close()

	data := t.TempDir()
	if out, err := exec.Command("sh", "-c", lock.Script, "sh", data, strconv.Itoa(holder.Process.Pid)).CombinedOutput(); err != nil {
		t.Fatalf("cannot take the lock: %v: %s", err, out)
	}
	if _, err := lockForEnroll(t.Context(), data); err == nil || fault.Of(err).Code != lock.CodeHeld {
		t.Errorf("got %v, want a held lock", err)
	}
}

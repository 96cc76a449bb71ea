package shim

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"syscall"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
)

// limitsArg is the flag that makes agentd-shim set resource limits and then execute a command. The session host
// cannot set the limits on itself: they would also restrict the spool files, and a lowered hard limit could not
// be raised again for the next session.
const limitsArg = "--limits"

// withLimits changes cmd so that its program runs under the given resource limits.
func withLimits(cmd *exec.Cmd, limits []wire.ResourceLimit) error {
	if len(limits) == 0 {
		return nil
	}
	self, err := os.Executable()
	if err != nil {
		return fmt.Errorf("cannot set resource limits: %w", err)
	}
	text, err := json.Marshal(limits)
	cmd.Path, cmd.Args = self, append([]string{self, limitsArg, string(text), cmd.Path}, cmd.Args...)
	return err
}

// execLimited applies the limits that withLimits encoded in `text`, and then executes the program. It returns
// only on failure.
func execLimited(text, program string, argv []string) (exit int) {
	var limits []wire.ResourceLimit
	err := json.Unmarshal([]byte(text), &limits)
	for _, l := range limits {
		if err == nil {
			err = os.NewSyscallError("setrlimit", syscall.Setrlimit(l.Resource, &syscall.Rlimit{Cur: l.Soft, Max: l.Hard}))
		}
	}
	if err == nil {
		err = StartLikeShell(program, argv, Exec)
	}

	fmt.Fprintf(os.Stderr, "cannot start the command: %s\n", printable.Line(err.Error()))
	return startFailureExit(err).Code
}

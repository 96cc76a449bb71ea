package cli

import (
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"fleet.example/fleet/core/command"
)

// runAsInit is `agentd run` as a container's first process, which inherits every orphan. It runs the agent as its child,
// forwards signals to it, and reaps all children. The agent cannot reap orphans itself, because it would take the exit
// status of the programs that it waits for.
func runAsInit() error {
	signals := make(chan os.Signal, 4)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT)
	childExits := make(chan os.Signal, 1)
	signal.Notify(childExits, syscall.SIGCHLD)

	self, err := os.Executable()
	if err != nil {
		return fmt.Errorf("cannot start the agent: %w", err)
	}
	agent, err := syscall.ForkExec(self, os.Args, &syscall.ProcAttr{Env: os.Environ(), Files: []uintptr{0, 1, 2}})
	if err != nil {
		return fmt.Errorf("cannot start the agent: %w", err)
	}

	for {
		select {
		case sig := <-signals:
			syscall.Kill(agent, sig.(syscall.Signal))
		case <-childExits:
			if status, exited := reapChildren(agent); exited {
				return exitLike(status)
			}
		}
	}
}

// reapChildren reaps the children that have exited, and returns the agent's status if it is among them.
func reapChildren(agent int) (status syscall.WaitStatus, exited bool) {
	for {
		pid, err := syscall.Wait4(-1, &status, syscall.WNOHANG, nil)
		if err == syscall.EINTR {
			continue
		}
		if pid <= 0 || pid == agent {
			return status, pid == agent
		}
	}
}

func exitLike(status syscall.WaitStatus) error {
	switch {
	case status.Signaled():
		return &command.SilentExit{Status: 128 + int(status.Signal())}
	case status.ExitStatus() != 0:
		return &command.SilentExit{Status: status.ExitStatus()}
	}
	return nil
}

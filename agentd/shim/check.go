package shim

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"syscall"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/cgroup"
)

const (
	// healthCheckArg is the flag that makes agentd-shim run a health check.
	healthCheckArg = "--check"
	// exitFD is a pipe on which the process of a check writes its wire.SessionExit.
	exitFD        = 4
	maxExitRecord = 8 << 10
	// CheckGrace is the time between SIGTERM and SIGKILL for the processes of a check. sudo passes on only the former.
	CheckGrace = 2 * time.Second
)

// HealthCheckJob is one run of a health check. It is a job with a process of agentd-shim at its root, and ends only when none of
// its processes is left. Unlike a session, it writes nothing to the disk.
type HealthCheckJob struct {
	ShimPath  string // the path of agentd-shim
	CgroupDir string // the directory of a new cgroup for the job, or ""
}

// Run runs the command that cmd describes with its Args, Dir, Env and standard files. The end of the context, or of this
// process, terminates the job. The error says why the command has not started, or why its end is unknown.
func (c HealthCheckJob) Run(ctx context.Context, cmd *exec.Cmd) (exit wire.SessionExit, err error) {
	theirStop, stop, err := os.Pipe()
	if err != nil {
		return exit, err
	}
	defer stop.Close()
	defer theirStop.Close()
	record, theirRecord, err := os.Pipe()
	if err != nil {
		return exit, err
	}
	defer record.Close()

	cmd.Path = c.ShimPath
	cmd.Args = append([]string{c.ShimPath, healthCheckArg, c.CgroupDir}, cmd.Args...)
	cmd.ExtraFiles = []*os.File{theirStop, theirRecord}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	cmd.WaitDelay = CheckGrace // on macOS, a process can leave the job and keep its output
	err = cmd.Start()

	theirRecord.Close()
	if err != nil {
		return exit, err
	}
	defer context.AfterFunc(ctx, func() { stop.Close() })()

	err = json.NewDecoder(io.LimitReader(record, maxExitRecord)).Decode(&exit)
	if c.CgroupDir != "" {
		if err != nil {
			cgroup.Kill(c.CgroupDir)
		}
		defer cgroup.RemoveIfEmpty(c.CgroupDir)
	}

	cmd.Wait() // the record says all that matters
	switch {
	case err != nil:
		return exit, fmt.Errorf("agentd-shim terminated with %v", cmd.ProcessState)
	case exit.StartError != "":
		return exit, errors.New(exit.StartError)
	}

	return exit, nil
}

// healthCheckMain is the process of a check.
func healthCheckMain(cgroupDir string, argv []string) int {
	syscall.CloseOnExec(stopFD)
	syscall.CloseOnExec(exitFD)
	exit := superviseHealthCheck(cgroupDir, argv)
	if cgroupDir != "" {
		cgroup.RemoveIfEmpty(cgroupDir) // agentd may be gone
	}
	json.NewEncoder(os.NewFile(exitFD, "exit")).Encode(exit)
	return 0
}

func superviseHealthCheck(cgroupDir string, argv []string) wire.SessionExit {
	caught := catchSignals()
	becomeSubreaper()
	j, err := startJob(argv, cgroupDir)
	if errors.Is(err, exec.ErrNotFound) { // a check has a path, so PATH was not searched
		err = &fs.PathError{Op: "open", Path: argv[0], Err: syscall.ENOENT}
	}
	if err != nil {
		return startFailureExit(err)
	}

	j.killGrace = CheckGrace
	j.cutOffOnCommandExit = true
	defer killGroupIfHostDies(j.leaderPID)()

	go terminateOnStopPipe(j)
	exit, _ := j.waitWithTimeLimit(caught, 0, func(terminationState) {})
	return exit
}

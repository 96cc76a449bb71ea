package shim

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/cgroup"
)

// stepArg is the flag that makes agentd-shim run a Step.
const stepArg = "--step"

// stopFD is a pipe to the process of a step or a check, from its parent. Its end terminates the job.
const stopFD = 3

// resultFD is a pipe on which the process of a step writes its Result.
const resultFD = 4

// Step is one run of a script in an order with phases. It is a job inside the session's job, with a process of
// agentd-shim at its root. A time limit or a stop therefore ends all processes of the step, and none that an earlier
// step has left running.
type Step struct {
	SessionDir    string        `json:"Dir"`     // the session's directory
	Name          string        `json:"Name"`    // the name of the step's result file in PhasesDir
	SessionCgroup string        `json:"Cgroup"`  // the session's cgroup, or ""
	Timeout       time.Duration `json:"Timeout"` // 0 means no limit
	// Repeatable means that the step can run again freely. Its result is not recorded, so it writes nothing to the disk.
	Repeatable bool `json:"Repeatable"`
	// FlushesOnSuccess is as in Config.
	FlushesOnSuccess bool `json:"Flushes,omitempty"`
}

func (s Step) resultPath() string { return filepath.Join(s.SessionDir, PhasesDir, s.Name+".result") }

// ReadLastResult returns how the last run has ended. The step records this itself, because the shutdown that a script requests
// can kill the carrier a moment later.
func (s Step) ReadLastResult() (r Result, found bool) { return ReadResult(s.resultPath()) }

// RemoveResult removes the result of the last run.
func (s Step) RemoveResult() { os.Remove(s.resultPath()) }

// Run runs the command that cmd describes with its Args, Dir, Env and standard files. `program` is the path of
// agentd-shim. The end of the context terminates the step, and Run returns when its job has ended.
func (s Step) Run(ctx context.Context, program string, cmd *exec.Cmd) Result {
	s.RemoveResult()
	if s.SessionCgroup != "" { // a new one each time, because an earlier run may have left processes
		s.SessionCgroup = filepath.Join(s.SessionCgroup, s.Name+"-"+strconv.FormatInt(time.Now().UnixNano(), 36))
		defer cgroup.RemoveIfEmpty(s.SessionCgroup)
	}

	text, _ := json.Marshal(s) // never fails: it has only numbers and strings
	name := cmd.Args[0]
	cmd.Path = program
	cmd.Args = append([]string{program, stepArg, string(text)}, cmd.Args...)

	stop, result, err := startWithPipes(cmd)
	if err != nil {
		fmt.Fprintf(cmd.Stderr, "agentd: cannot start %s: %v\n", name, err)
		if errors.Is(err, syscall.EAGAIN) {
			fmt.Fprintln(cmd.Stderr, "agentd:", TaskLimitHint)
		}
		return Result{ExitCode: 126, StartFailed: true}
	}
	defer stop.Close()
	defer result.Close()
	defer context.AfterFunc(ctx, func() { stop.Close() })()

	cmd.Wait()
	var reported Result
	if json.NewDecoder(result).Decode(&reported) == nil {
		return reported
	}

	if r, found := s.ReadLastResult(); found { // the process was killed between the two
		return r
	}
	if s.SessionCgroup != "" {
		cgroup.Kill(s.SessionCgroup)
	}

	return Result{ExitCode: wire.ExitCutOff, CauseCode: causeAbandoned}
}

// startWithPipes starts a process with stopFD and resultFD, and returns their other ends.
func startWithPipes(cmd *exec.Cmd) (stop, result *os.File, err error) {
	theirStop, stop, err := os.Pipe()
	if err != nil {
		return nil, nil, err
	}
	defer theirStop.Close()

	result, theirResult, err := os.Pipe()
	if err == nil {
		defer theirResult.Close()
		cmd.ExtraFiles = []*os.File{theirStop, theirResult}
		err = cmd.Start()
	}
	if err != nil {
		stop.Close()
		result.Close()
		return nil, nil, err
	}

	return stop, result, nil
}

// stepMain is the process of a step. It returns Result.Exit.
func stepMain(text string, argv []string) (exit int) {
	var s Step
	if json.Unmarshal([]byte(text), &s) != nil {
		return 126
	}
	syscall.CloseOnExec(resultFD)
	caught := catchSignals()
	r := s.supervise(caught, argv)
	if s.FlushesOnSuccess && r.ExitCode == 0 {
		flushLocalFileSystems(ownProgram(), caught, os.Getenv("HOME"), s.SessionDir)
	}

	if !s.Repeatable {
		r.Write(s.resultPath()) // if the disk refuses it, the pipe still has it
	}
	json.NewEncoder(os.NewFile(resultFD, "result")).Encode(r)
	return r.ExitCode
}

func (s Step) supervise(caught caughtSignals, argv []string) Result {
	becomeSubreaper()
	ReserveThreads(spareThreads)
	syscall.CloseOnExec(stopFD)

	j, err := startJob(argv, s.SessionCgroup)
	if err != nil {
		fmt.Fprintf(os.Stderr, "agentd: cannot start %s: %v\n", argv[0], err)
		return Result{ExitCode: startFailureExit(err).Code, StartFailed: true}
	}
	defer killGroupIfHostDies(j.leaderPID)()

	go terminateOnStopPipe(j)
	exit, cause := j.waitWithTimeLimit(caught, s.Timeout, func(p terminationState) { setSurvivorsMarker(s.SessionDir, p.hasSurvivors) })
	if cause != "" && exit.Code == 0 {
		exit.Code = wire.ExitCutOff
	}

	return Result{ExitCode: exit.Code, CauseCode: cause}
}

// terminateOnStopPipe terminates the job when stopFD ends. Its goroutine ends with the process.
func terminateOnStopPipe(j *job) {
	os.NewFile(stopFD, "stop").Read(make([]byte, 1))
	j.terminate(wire.OrderStopped)
}

// startJob starts a command with the standard files of this process, in a new cgroup at cgroupDir if that is possible.
func startJob(argv []string, cgroupDir string) (j *job, err error) {
	path, err := lookPath(argv[0], ".", os.Environ())
	if err != nil {
		return nil, err
	}

	launch := func(path string, argv []string, attr *syscall.SysProcAttr, group string) error {
		process, err := os.StartProcess(path, argv, &os.ProcAttr{Files: []*os.File{os.Stdin, os.Stdout, os.Stderr}, Sys: attr})
		if err != nil {
			return err
		}
		j = newJob(process.Pid, group)
		return process.Release() // the job reaps the process
	}

	err = StartLikeShell(path, argv, func(path string, argv []string) error {
		if group, err := cgroup.CreateAndOpen(cgroupDir); err == nil {
			defer group.Close()
			attr := &syscall.SysProcAttr{Setsid: true}
			cgroup.SetStartCgroup(attr, group)
			if launch(path, argv, attr, cgroupDir) == nil {
				return nil
			}
		}
		return launch(path, argv, &syscall.SysProcAttr{Setsid: true}, "")
	})

	return j, err
}

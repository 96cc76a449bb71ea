package shim

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
)

// Time limits and signals need a process, but a command's program or directory may be on a network share that responds late
// or never. The session host then starts a placeholder as the command's process. The placeholder waits on a pipe for the result
// of the lookup, and then becomes the command. It must not look for itself: on Linux, no signal ends a lookup that is queued
// behind another one of the same name.

const (
	// placeholderArg is the flag that makes agentd-shim a placeholder.
	placeholderArg = "--placeholder"
	// placeholderFD is the pipe on which a placeholder reads its placeholderPlan.
	placeholderFD = 3
	// placeholderReportFD is the pipe on which a placeholder writes execMark just before it executes the command, and then any
	// reason why the command cannot start. A successful exec closes the pipe.
	placeholderReportFD = 4
	execMark            = "+"
	// maxStartErrorBytes limits that report.
	maxStartErrorBytes = 16 << 10
	// placeholderDelay is how long a lookup can take without a placeholder. It is no deadline: automounts and sleeping disks are slow.
	placeholderDelay = time.Second
	// stopPollInterval is how often the session host checks whether an order was cancelled before its carrier could start.
	stopPollInterval = 200 * time.Millisecond
)

// placeholderPlan tells a placeholder what to execute, or how to fail.
type placeholderPlan struct {
	WorkDir     wire.Exact        `json:"dir"`
	Path        wire.Exact        `json:"path"`
	Argv        byteStrings       `json:"argv"`
	Env         byteStrings       `json:"env"`
	FailureExit *wire.SessionExit `json:"failure,omitempty"`
	// ReportsFailure sends the reason for a failure to the session host. Otherwise it becomes output, as an order needs.
	ReportsFailure bool `json:"report,omitempty"`
}

// lateStart is what a placeholder has reported. A nil *lateStart stands for a command that needed no placeholder.
type lateStart struct {
	reported   chan struct{} // closed when the placeholder has become the command, or has exited
	startError string        // set before `reported` is closed
}

// readLateStart reads and closes a placeholder's report. Its goroutine ends with the placeholder.
func readLateStart(report *os.File, isOrder bool) *lateStart {
	l := &lateStart{reported: make(chan struct{})}
	go func() {
		defer close(l.reported)
		defer report.Close()
		reason, _ := io.ReadAll(io.LimitReader(report, maxStartErrorBytes))
		l.startError = strings.TrimPrefix(string(reason), execMark)
		if len(reason) == 0 && !isOrder {
			l.startError = "the command was stopped before it could start"
		}
	}()
	return l
}

// isPending reports whether the command has not started. It stays true after a failure, which only the exit record tells.
func (l *lateStart) isPending() bool {
	if l == nil {
		return false
	}
	select {
	case <-l.reported:
		return l.startError != ""
	default:
		return true
	}
}

// failure returns why the command did not start, or "". Call it after the job has ended.
func (l *lateStart) failure() string {
	if l == nil {
		return ""
	}
	select {
	case <-l.reported:
		return l.startError
	case <-time.After(maxAfterExit): // a placeholder that hangs in the kernel keeps its pipe
		return ""
	}
}

// startPlaceholder starts the process of a command whose lookup is still pending.
func startPlaceholder(c *Config, pending <-chan programLookup) (*command, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}

	theirs, ours, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer theirs.Close()

	report, theirReport, err := os.Pipe()
	if err != nil {
		ours.Close()
		return nil, err
	}
	defer theirReport.Close()
	late := readLateStart(report, c.TiedToHost)

	atRoot := *c
	atRoot.Cwd = "/"
	atRoot.Env = byteStrings{} // the placeholder's Go runtime must not act on the command's variables, such as GODEBUG
	argv := []string{self, placeholderArg}
	if c.CarrierPath != "" {
		argv = append(argv, c.SessionDir)
	}

	cmd, err := launchInCgroup(&atRoot, self, argv, theirs, theirReport)
	if err != nil {
		ours.Close()
		return nil, err
	}
	cmd.lateStart = late

	go func(c Config) { // if this hangs, the session host exits after the session
		defer ours.Close()
		plan := awaitPlan(&c, pending)
		plan.ReportsFailure = !c.TiedToHost
		json.NewEncoder(ours).Encode(plan) // ignore the error: a signal may have ended the placeholder
	}(Config{SessionDir: c.SessionDir, Cwd: c.Cwd, Env: c.Env, CarrierPath: c.CarrierPath, TimeoutS: c.TimeoutS, TiedToHost: c.TiedToHost})
	return cmd, nil
}

func awaitPlan(c *Config, pending <-chan programLookup) placeholderPlan {
	if c.CarrierPath == "" {
		return launchPlanFor(c, <-pending)
	}

	found, cause := awaitCarrierLookup(c, pending)
	plan := launchPlanFor(c, found)
	if cause != "" {
		plan.FailureExit.Code = HungLookupExitCode(cause)
	}
	if plan.FailureExit != nil { // without a result, agentd would start another carrier
		Result{ExitCode: plan.FailureExit.Code, CauseCode: cause}.Write(filepath.Join(c.SessionDir, ResultFile))
	}
	return plan
}

func launchPlanFor(c *Config, found programLookup) placeholderPlan {
	if found.err != nil {
		return placeholderPlan{FailureExit: new(startFailureExit(found.err))}
	}
	env := (&exec.Cmd{Env: c.Env}).Environ() // the last value of a variable wins, as without a placeholder
	return placeholderPlan{WorkDir: wire.Exact(c.Cwd), Path: wire.Exact(found.path), Argv: found.argv, Env: env}
}

// ErrFileSystemUnresponsive means that a command was cut off before it could start.
var ErrFileSystemUnresponsive = errors.New("a file system that the order needs did not respond")

// HungLookupExitCode returns the exit code of an order that ended with ErrFileSystemUnresponsive. A timeout then says
// nothing about the order's script, and must not count against a release's version.
func HungLookupExitCode(cause string) int {
	if cause == wire.OrderTimedOut {
		return wire.ExitNotRun
	}
	return wire.ExitCutOff
}

// awaitCarrierLookup applies the order's time limit and stop requests, as the carrier will once it runs: a carrier's job gets
// neither (see IsUnfinished). If one of them ends the wait, awaitCarrierLookup returns ErrFileSystemUnresponsive and the cause.
func awaitCarrierLookup(c *Config, pending <-chan programLookup) (_ programLookup, cause string) {
	var limit <-chan time.Time
	if c.TimeoutS > 0 {
		limit = time.After(time.Duration(c.TimeoutS * float64(time.Second)))
	}

	for {
		select {
		case found := <-pending:
			return found, ""
		case <-limit:
			return programLookup{err: ErrFileSystemUnresponsive}, wire.OrderTimedOut
		case <-time.After(stopPollInterval):
		}
		if stops := ReadStopCauses(c.SessionDir); len(stops) > 0 {
			return programLookup{err: ErrFileSystemUnresponsive}, stops[0]
		}
	}
}

// placeholderMain is the process of a placeholder. That of a carrier has the session's directory as its argument. It returns
// only on failure.
func placeholderMain(args []string) (exit int) {
	if len(args) > 0 {
		recordStopOnInterrupt(args[0])
	}

	syscall.CloseOnExec(placeholderReportFD)
	report := os.NewFile(placeholderReportFD, "report")
	pipe := os.NewFile(placeholderFD, "plan")
	var plan placeholderPlan
	err := json.NewDecoder(io.LimitReader(pipe, maxConfig)).Decode(&plan)
	pipe.Close()

	switch {
	case err != nil:
		plan.FailureExit = new(startFailureExit(fmt.Errorf("the session host exited before the command could start: %w", err)))
	case plan.FailureExit == nil:
		report.WriteString(execMark)
		plan.FailureExit = new(startFailureExit(plan.execute()))
	}

	if plan.ReportsFailure {
		report.WriteString(plan.FailureExit.StartError)
	} else {
		fmt.Fprintln(os.Stderr, "fleet:", printable.Line(plan.FailureExit.StartError))
	}
	return plan.FailureExit.Code
}

// recordStopOnInterrupt turns an attached client's interrupt into a request to stop, as a carrier does. If the placeholder just
// exited, agentd would start another carrier. The goroutine ends with the process.
func recordStopOnInterrupt(dir string) {
	interrupts := make(chan os.Signal, 1)
	signal.Notify(interrupts, syscall.SIGINT, syscall.SIGQUIT)
	go func() {
		for range interrupts {
			RecordStopRequest(dir, wire.OrderKilled, time.Now())
		}
	}()
}

// execute returns only on failure.
func (p placeholderPlan) execute() error {
	if err := os.Chdir(string(p.WorkDir)); err != nil {
		return err
	}
	return StartLikeShell(string(p.Path), p.Argv, func(path string, argv []string) error { return syscall.Exec(path, argv, p.Env) })
}

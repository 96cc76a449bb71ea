package shim

import (
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/cgroup"
)

const (
	// survivorTimeout is how long a process may take to die after SIGKILL before it counts as a survivor.
	survivorTimeout = 2 * time.Second
	// SIGKILL is repeated, because a process can fork while it is looked for. The delay grows from firstKillInterval to
	// maxKillInterval.
	firstKillInterval = 20 * time.Millisecond
	maxKillInterval   = 5 * time.Second
	// shutdownGrace is how long systemd waits by default between SIGTERM and SIGKILL when the machine shuts down.
	shutdownGrace = 90 * time.Second
)

var errJobEnded = errors.New("the command has already exited")

// job is a session's command together with every process that descends from it.
//
// A job that is not cut off ends with its command, or with `openOutput`, and its other processes continue. A job that is cut off ends only
// when it has no process left, so the session, and with it the order, runs as long as any of its work does.
//
// Only job.waitWithTimeLimit reaps children, and it holds the mutex to do so. While `commandExit` is nil, the command's PID therefore
// cannot be reused, and signalling its process group is safe. See signalRestOfJob for the remaining processes.
type job struct {
	leaderPID int    // the command's PID, which is also the ID of its process group
	cgroupDir string // the directory of the job's cgroup, or ""
	wake      chan struct{}
	// carrierIsUnfinished is nil unless the command is a carrier. The job's time limit then begins with beginSignal.
	carrierIsUnfinished func() bool
	// killGrace is the time between SIGTERM and SIGKILL.
	killGrace time.Duration
	// cutOffOnCommandExit means that the end of the command cuts off the job.
	cutOffOnCommandExit bool

	mu          sync.Mutex
	openOutput  <-chan struct{}   // if not nil, the job lasts until this is closed, even if its command has exited
	commandExit *wire.SessionExit // how the command ended; nil until it is reaped
	ended       bool              // the job has ended and accepts no more signals
	cutOffCause string            // why the job is cut off, or ""
	sentSIGTERM bool              // the job has received SIGTERM
	killAt      time.Time         // when the job gets SIGKILL, or zero
}

func newJob(leader int, cgroup string) *job {
	return &job{leaderPID: leader, cgroupDir: cgroup, killGrace: KillAfter, wake: make(chan struct{}, 1)}
}

// signalGroupByName sends a signal to the command's process group, as a terminal does. It does not cut off the job.
func (j *job) signalGroupByName(name string) error {
	sig := signalNumber(name)
	if sig == 0 {
		return fmt.Errorf("unknown signal %q", name)
	}
	j.mu.Lock()
	defer j.mu.Unlock()

	endsWait := sig == unix.SIGINT || sig == unix.SIGTERM || sig == unix.SIGHUP || sig == unix.SIGQUIT
	if !endsWait || j.openOutput == nil || j.ended {
		return j.signalGroup(sig)
	}

	j.openOutput = nil // like ssh, leave the background processes running
	if j.commandExit == nil {
		return j.signalGroup(sig)
	}

	j.commandExit.Code = 128 + int(sig)
	j.commandExit.Signal = strings.TrimPrefix(unix.SignalName(sig), "SIG")
	j.wakeUp()
	return nil
}

// setOpenOutput sets `openOutput`, and returns it.
func (j *job) setOpenOutput(ended <-chan struct{}) <-chan struct{} {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.openOutput = ended
	return ended
}

// signalGroup signals the command's process group. The caller holds the mutex.
func (j *job) signalGroup(sig syscall.Signal) error {
	if j.commandExit != nil {
		return errJobEnded
	}
	err := unix.Kill(-j.leaderPID, sig)
	if errors.Is(err, unix.ESRCH) { // right after the start, the group may not exist yet
		err = unix.Kill(j.leaderPID, sig)
	}
	return err
}

// signalAndContinueAll signals every process of the job, and continues those that are stopped so that they can act on the
// signal. It fails if it could signal none of them. The caller holds the mutex.
func (j *job) signalAndContinueAll(sig syscall.Signal) error {
	signalled := 0 // the process group that has the signal already
	err := j.signalGroup(sig)
	if err == nil {
		j.signalGroup(unix.SIGCONT)
		signalled = j.leaderPID
	}

	reached := signalRestOfJob(j.leaderPID, signalled, sig)
	if sig == unix.SIGKILL && j.cgroupDir != "" && cgroup.Kill(j.cgroupDir) == nil {
		reached = true
	}

	j.sentSIGTERM = j.sentSIGTERM || sig == unix.SIGTERM
	switch {
	case reached:
		return nil
	case errors.Is(err, errJobEnded): // only processes of other accounts are left
		return unix.EPERM
	}

	return err
}

// cutOffWithSignal cuts off the job with the signal that a person has chosen. The command decides whether it ends.
func (j *job) cutOffWithSignal(sig syscall.Signal) error {
	j.mu.Lock()
	defer j.mu.Unlock()

	if j.ended {
		return errJobEnded
	}
	if err := j.signalAndContinueAll(sig); err != nil {
		return err
	}

	j.setCutOffCause(wire.OrderKilled)
	if sig == unix.SIGKILL {
		j.scheduleKill(0)
	}

	return nil
}

// terminate cuts off the job with SIGTERM, and with SIGKILL after its grace. A second call has no effect.
func (j *job) terminate(cause string) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.ended {
		return errJobEnded
	}
	if j.killAt.IsZero() {
		j.signalAndContinueAll(unix.SIGTERM) // processes that refuse it become survivors
		j.setCutOffCause(cause)
		j.scheduleKill(j.killGrace)
	}
	return nil
}

// setCutOffCause keeps the first cause, and makes job.waitWithTimeLimit look at the job again. The caller holds the mutex.
func (j *job) setCutOffCause(cause string) {
	if j.cutOffCause == "" {
		j.cutOffCause = cause
	}
	j.wakeUp()
}

func (j *job) wakeUp() {
	select {
	case j.wake <- struct{}{}:
	default:
	}
}

// scheduleKill makes sure that the job gets SIGKILL within d. The caller holds the mutex.
func (j *job) scheduleKill(d time.Duration) {
	if at := time.Now().Add(d); j.killAt.IsZero() || at.Before(j.killAt) {
		j.killAt = at
	}
}

// terminationState says how far the end of a job has come.
type terminationState struct {
	cutOffCause  string // why the job is cut off, or ""
	hasSurvivors bool
}

// waitWithTimeLimit waits until the job has ended, and returns how its command ended and why it was cut off, if it was. It
// terminates the job after `limit`, unless that is 0; this time pauses while the machine is suspended. It calls
// report() whenever the progress has changed.
func (j *job) waitWithTimeLimit(from caughtSignals, limit time.Duration, report func(terminationState)) (_ wire.SessionExit, cause string) {
	j.mu.Lock()
	outputEnded := j.openOutput
	j.mu.Unlock()

	var timeout, again <-chan time.Time
	if limit > 0 && j.carrierIsUnfinished == nil {
		timeout = time.After(limit)
	}

	var reported terminationState
	var warned time.Time // when the session host itself got SIGTERM
	for {
		now, delay, over := j.reapAndSignal()
		mayBeShutdown := len(from.sigterms) > 0 || time.Since(warned) < shutdownGrace
		if over && now.cutOffCause == "" && mayBeShutdown {
			now.cutOffCause = wire.OrderShutDown
		}

		if now != reported {
			reported = now
			report(now)
		}

		if over {
			return *j.commandExit, now.cutOffCause
		}
		if delay > 0 {
			again = time.After(delay)
		}

		select {
		case <-from.childExits:
		case <-from.sigterms:
			warned = time.Now()
		case <-from.commandBegan:
			if limit > 0 && timeout == nil {
				timeout = time.After(limit)
			}
		case <-timeout:
			j.terminate(wire.OrderTimedOut)
		case <-outputEnded:
			outputEnded = j.setOpenOutput(nil)
		case <-j.wake:
		case <-again:
		}
	}
}

// reapAndSignal reaps the processes that have ended, and sends the signals that are due. If `delay` is not 0, it must be
// called again after that time.
func (j *job) reapAndSignal() (_ terminationState, delay time.Duration, over bool) {
	j.mu.Lock()
	defer j.mu.Unlock()

	hasChildren := reap(func(pid int, exit wire.SessionExit) {
		if pid == j.leaderPID && j.commandExit == nil {
			j.commandExit = &exit
		}
	})

	if j.commandExit != nil && j.cutOffCause == "" && j.exitAbandonsChildren() {
		j.cutOffCause = causeAbandoned
	}

	now := terminationState{cutOffCause: j.cutOffCause}
	awaitsOutput := j.openOutput != nil && j.cutOffCause == ""
	if j.commandExit != nil && !awaitsOutput {
		if j.cutOffCause == "" || !hasProcessesLeft(j.leaderPID, hasChildren) {
			j.ended = true
			j.commandExit.At = wire.Time{Time: time.Now()}
			return now, 0, true
		}
		if !j.sentSIGTERM { // a shell's background processes ignore SIGINT and SIGQUIT
			j.signalAndContinueAll(unix.SIGTERM)
		}
		j.scheduleKill(j.killGrace)
	}

	if j.killAt.IsZero() {
		return now, 0, false
	}

	overdue := time.Since(j.killAt)
	if overdue < 0 {
		return now, min(-overdue, maxPollInterval), false
	}

	j.signalAndContinueAll(unix.SIGKILL)
	now.hasSurvivors = overdue >= survivorTimeout
	return now, min(max(overdue/2, firstKillInterval), maxKillInterval), false
}

// exitAbandonsChildren reports whether the processes that outlive the command must be cut off. The caller holds the mutex.
func (j *job) exitAbandonsChildren() bool {
	if j.cutOffOnCommandExit {
		return true
	}
	return j.carrierIsUnfinished != nil && j.carrierIsUnfinished()
}

// reap calls ended() for each child of this process that has ended, and reports whether any child is left.
func reap(ended func(pid int, exit wire.SessionExit)) (hasChildren bool) {
	for {
		var status syscall.WaitStatus
		var usage syscall.Rusage
		pid, err := syscall.Wait4(-1, &status, syscall.WNOHANG, &usage)
		switch {
		case err == syscall.EINTR:
		case err != nil || pid == 0:
			return err == nil
		default:
			ended(pid, exitFromWaitStatus(status, &usage))
		}
	}
}

func exitFromWaitStatus(status syscall.WaitStatus, usage *syscall.Rusage) wire.SessionExit {
	e := wire.SessionExit{Code: status.ExitStatus(), MaxRSS: int64(usage.Maxrss)}
	if status.Signaled() {
		e.Code = 128 + int(status.Signal())
		e.Signal = strings.TrimPrefix(unix.SignalName(status.Signal()), "SIG")
		e.CoreDumped = status.CoreDump()
	}

	e.UserCPUS = time.Duration(usage.Utime.Nano()).Seconds()
	e.SystemCPUS = time.Duration(usage.Stime.Nano()).Seconds()
	if runtime.GOOS != "darwin" {
		e.MaxRSS *= 1024 // all systems except darwin report kilobytes
	}

	return e
}

package interrupt

import (
	"os"
	"os/signal"
	"syscall"
	"time"
)

// Signals returns the signals that interrupt a command on a machine.
func Signals() []os.Signal {
	all := []os.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGQUIT}
	if !signal.Ignored(syscall.SIGHUP) { // nohup makes the process ignore SIGHUP, and it must stay ignored
		all = append(all, syscall.SIGHUP)
	}
	return all
}

// UnlessIgnored returns the signals without SIGINT if this process inherited it as ignored. A script ignores SIGINT to protect a
// step from Ctrl-C, and a shell does so for a background job. Catching the signal would undo that.
func UnlessIgnored(signals ...os.Signal) (caught []os.Signal) {
	for _, sig := range signals {
		if sig != syscall.SIGINT || !signal.Ignored(sig) {
			caught = append(caught, sig)
		}
	}
	return caught
}

// DuplicateSignalWindow is the time in which the same signal counts only once. timeout(1) signals both the process and its
// process group, so fleet receives two signals for a single interrupt.
const DuplicateSignalWindow = 100 * time.Millisecond

// Action is what fleet does about a signal while it is connected to a command on a machine.
type Action int

// Values of Action.
const (
	Ignore     Action = iota // the signal repeats the last one
	Forward                  // pass the signal to the command
	Disconnect               // exit, and leave the command running
)

// SignalPolicy decides what each signal of one command means. The first interrupt goes to the command, and any later one
// disconnects. SIGHUP always disconnects, because the terminal is gone.
//
// The zero value is ready for use. A SignalPolicy is not safe for concurrent use.
type SignalPolicy struct {
	lastSignal   os.Signal
	lastSignalAt time.Time
}

// ActionFor records a signal that has just arrived, and returns what to do about it.
func (p *SignalPolicy) ActionFor(sig os.Signal) Action {
	if sig == p.lastSignal && time.Since(p.lastSignalAt) < DuplicateSignalWindow {
		return Ignore
	}
	first := p.lastSignal == nil
	p.lastSignal = sig
	p.lastSignalAt = time.Now()
	if first && sig != syscall.SIGHUP {
		return Forward
	}
	return Disconnect
}

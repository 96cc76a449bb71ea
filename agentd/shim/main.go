package shim

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"runtime/debug"
	"syscall"

	"fleet.example/fleet/core/wire"
	"fleet.example/fleet/core/wire/frame"
)

// A session host is reused for at most maxSessions sessions. It is not reused after a
// session with more than maxOutput bytes of output, because its memory has grown by then.
const (
	maxSessions = 1000
	maxOutput   = 4 << 20
)

// Main runs agentd-shim and returns its exit code.
func Main() int {
	if len(os.Args) > 4 && os.Args[1] == limitsArg {
		return execLimited(os.Args[2], os.Args[3], os.Args[4:])
	}
	debug.SetGCPercent(10)
	debug.SetMemoryLimit(16 << 20)
	hangups, ignored := catchSignals()
	syscall.CloseOnExec(readyFD) // the command must not inherit this descriptor
	ready := os.NewFile(readyFD, "ready")
	in := bufio.NewReader(configInput())
	warmUp()
	for n := 1; ; n++ {
		cfg, err := readConfig(in)
		if errors.Is(err, errNoSession) {
			return 0
		}
		var s *session
		if err == nil {
			s, err = setUp(cfg)
		} else {
			err = fmt.Errorf("cannot read configuration: %w", err)
		}
		if err != nil {
			fmt.Fprintf(ready, "-%s", err)
			return 1
		}
		s.hangups, s.ignored = hangups, ignored
		s.startCommand()
		ready.Write([]byte{'+'}) // ignore the error: if agentd has exited, the next agentd finds the session on disk
		s.run()
		st := s.spool.State()
		syscall.Umask(s.umask)
		s.lock.Close()
		if n == maxSessions || st.End > maxOutput {
			return 0
		}
		if _, err := ready.Write([]byte{Idle}); err != nil {
			return 0
		}
	}
}

// warmUp does a dry run of the session startup code, to page it into memory. Most session hosts are started
// before their session is requested, so this saves time later.
func warmUp() {
	b, _ := json.Marshal(Config{Argv: byteStrings{"x"}, Env: byteStrings{"x"}, PTY: &wire.PTY{}, Dir: "/", Socket: "/", Token: "/"})
	parseConfig(b)
	var a frame.AttachRequest
	frame.ParseJSON([]byte(`{"from":0,"writer":"","client":"","rows":1,"cols":1}`), &a)
	frame.AppendJSON(nil, frame.Attached, frame.AttachedAnswer{})
	lookPath("sh", "/", []string{"PATH=/bin"})
}

// configInput returns standard input as a non-blocking file, so that waiting for the next session does not
// block an OS thread. See awaitExit for why that matters.
func configInput() *os.File {
	syscall.SetNonblock(0, true)
	return os.NewFile(0, "sessions")
}

// catchSignals installs the signal handlers. agentd sends HUP if the socket file was removed, and this
// process then creates the socket again. All other signals have no effect. For example, systemd sends
// SIGTERM to all processes when the system shuts down. The command then gets its own SIGTERM, and this
// process must still record how the command ends. The signals are caught and not set to SIG_IGN, because
// the command would inherit SIG_IGN.
//
// catchSignals must be called before the lock is taken, because agentd sends HUP to the process that holds
// the lock.
func catchSignals() (hangups, ignored <-chan os.Signal) {
	hup, rest := make(chan os.Signal, 1), make(chan os.Signal, 1)
	signal.Notify(hup, syscall.SIGHUP)
	signal.Notify(rest, syscall.SIGINT, syscall.SIGTERM, syscall.SIGQUIT, syscall.SIGPIPE, syscall.SIGTTIN, syscall.SIGTTOU, syscall.SIGTSTP)
	return hup, rest
}

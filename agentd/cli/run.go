package cli

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/agentd/agent"
	"fleet.example/fleet/agentd/installation"
	"fleet.example/fleet/agentd/logfile"
	"fleet.example/fleet/agentd/oom"
	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/agentd/stopfile"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/crashguard"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/text/printable"
)

// spareThreads lets a newly started agent check in and stop a job that has taken all of the account's tasks.
const spareThreads = 8

// exitSignalled is the exit code that shells report after SIGTERM. The guard does not count it as a crash.
const exitSignalled = 128 + int(syscall.SIGTERM)

type runOptions struct {
	loopbackAddr string
}

func runCommand(version string) *command.Command {
	var opts runOptions
	return &command.Command{Name: "run", Summary: "run the agent in the foreground, as service managers do",
		Help: "If a user stopped the agent with `agentd stop`, this command exits immediately with code 0.\n" +
			"SIGTERM stops the agent. SIGHUP reloads its credential files.",
		Flags: command.Flags{command.String(&opts.loopbackAddr, "listen", "",
			"also serve the API at `ADDR` on the loopback interface (default: the address from fleet install --listen)")},
		Run: func(ctx context.Context, c *command.Call) error { return runAgent(ctx, c, opts, version) }}
}

func runAgent(ctx context.Context, c *command.Call, opts runOptions, version string) error {
	if opts.loopbackAddr != "" {
		if _, err := agentpath.ParseLoopback(opts.loopbackAddr); err != nil {
			return fault.Usagef("cannot listen: %s", err)
		}
	}

	// After a restart in place, this process has sockets and children that it cannot pass on.
	if os.Getpid() == 1 && c.Getenv(groupsEnv) == "" {
		return runAsInit()
	}

	umask := syscall.Umask(0o077)
	d, acct, err := findDirs(ctx, c)
	if d.Data == "" {
		return err
	}

	if err := installation.CheckPrivate(d.Data); err != nil {
		return fault.New(fault.Failure, "data_unusable", "cannot use the data directory: %w", err)
	}

	repair, _ := agent.RepairDataFiles(d.Data) // the agent tries again, and logs an error
	if len(repair.Repaired) > 0 {
		d, _, err = findDirs(ctx, c) // the service record names the runtime directory
	}
	if d.Data == "" {
		return err
	}

	rec, _ := installation.ReadServiceRecord(d.Data)
	if left, err := yieldIfOtherHost(ctx, c, d.Data, rec); left || err != nil {
		return err
	}

	if err := installation.ClaimForThisHost(d.Data); err != nil {
		c.Notef("agentd: cannot record which host the installation belongs to: %v", err)
	}

	staysIdle := rec != nil && rec.StayIdleWhenStopped
	if l := stopfile.StopLatch(d); l.IsSet() && !l.Temporary() && !staysIdle {
		c.Notef("agentd: a user stopped this agent; run `agentd start` to start it again")
		return nil
	}

	// agentd is idle most of the time, so frequent garbage collection costs little
	// and saves memory. GOGC and GOMEMLIMIT in the environment take precedence.
	if c.Getenv("GOGC") == "" {
		debug.SetGCPercent(30)
	}
	if c.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(64 << 20)
	}

	file := logfile.Open(filepath.Join(d.Data, agentpath.LogFile))
	stderr := logfile.TruncatingWriter(c.Stderr.Raw(), filepath.Join(d.Data, agentpath.ServiceLogFile))
	lines := logfile.NewQueue(io.MultiWriter(file, stderr))
	flush := func() { lines.Flush(time.Second) }
	defer flush()

	log := hclog.New(&hclog.LoggerOptions{Name: "agentd", Level: hclog.Info, Output: printable.NewWriter(lines)})
	a := &agent.Agent{Dirs: d, Version: ownArtifactVersion(version), Log: log, LogFile: file, Account: acct, Getenv: c.Getenv, Umask: umask,
		PIDsToReap: parsePIDs(c.Getenv(childrenEnv)), HandoverSockets: agent.InheritedSockets(c.Getenv(socketsEnv)),
		LoopbackAddr: opts.loopbackAddr, FilesRepairedAtStart: repair.Repaired}
	json.Unmarshal([]byte(c.Getenv(groupsEnv)), &a.GroupsAtStart) // fails harmlessly on the first start, when the variable is unset
	os.Unsetenv(groupsEnv)
	os.Unsetenv(childrenEnv)
	os.Unsetenv(socketsEnv)
	shim.ReserveThreads(spareThreads)
	oom.Protect()

	err = a.Run(ctx)
	oom.Unprotect(os.Getpid())
	switch {
	case err == nil:
		crashguard.RecordCleanExit(d.Data)
		restartsOnlyAfterFailure := rec != nil && (rec.Manager == "launchd" || rec.Manager == "plain")
		if restartsOnlyAfterFailure && !stopfile.StopLatch(d).IsSet() {
			return &command.SilentExit{Status: exitSignalled} // R29
		}
	case errors.Is(err, agent.ErrReexec):
		crashguard.ResetCrashCount(d.Data)
		// The restarted agentd must start with the same umask.
		syscall.Umask(umask)
		os.Setenv(childrenEnv, formatPIDs(append(a.PIDsToReap, startUpdateMonitor(d, a.NextTrial, log)...)))
		groups, _ := json.Marshal(a.GroupsAtStart)
		os.Setenv(groupsEnv, string(groups))
		os.Setenv(socketsEnv, a.HandoverSockets.String())
		a.HandoverSockets.ClearCloseOnExec()
		err := reexec(d, a.NextTrial.ArtifactID, log, flush)
		runtime.KeepAlive(a)
		return err
	case errors.Is(err, agent.ErrAlreadyRunning):
		return fault.New(fault.Refused, "already_running", "%w: %s", err, d.Data)
	}

	return err
}

// groupsEnv is the environment variable that passes agent.Agent.GroupsAtStart to a restarted agentd, as JSON.
const groupsEnv = "FLEET_AGENTD_GROUPS"

// socketsEnv is the environment variable that tells a restarted agentd which sockets it inherits.
const socketsEnv = "FLEET_AGENTD_SOCKETS"

// childrenEnv is the environment variable that tells a restarted agentd which child processes it
// already has. It holds their process IDs, separated by commas.
const childrenEnv = "FLEET_AGENTD_CHILDREN"

func parsePIDs(list string) (pids []int) {
	for f := range strings.SplitSeq(list, ",") {
		if pid, err := strconv.Atoi(f); err == nil && pid > 1 {
			pids = append(pids, pid)
		}
	}
	return pids
}

func formatPIDs(pids []int) string {
	var b strings.Builder
	for i, pid := range pids {
		if i > 0 {
			b.WriteByte(',')
		}
		b.WriteString(strconv.Itoa(pid))
	}
	return b.String()
}

// reexec re-executes agentd. It tries the trial version, then the version that the `current` symlink points
// to, and finally the running executable. It calls flush() before each attempt, because exec discards queued
// log lines.
func reexec(d agentpath.Dirs, trial string, log hclog.Logger, flush func()) error {
	self, err := os.Executable()
	if err != nil {
		self = os.Args[0]
	}

	programs := []string{filepath.Join(d.Data, agentpath.CurrentLink, "agentd"), self}
	if trial != "" {
		programs = append([]string{filepath.Join(d.Data, agentpath.VersionsDir, trial, "agentd")}, programs...)
	}

	for _, program := range programs {
		flush()
		err = syscall.Exec(program, os.Args, os.Environ())
		log.Warn("cannot restart the agent in place: exec failed", "program", filepath.Base(program), "error", err)
	}

	return err
}

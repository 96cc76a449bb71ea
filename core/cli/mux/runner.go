package mux

import (
	"context"
	"os"
	"slices"
	"strings"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/cmdflags"
	"fleet.example/fleet/core/mux/frontend"
	"fleet.example/fleet/core/mux/server"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/system/clipath"
)

// RunForClient runs a command line for a client process, using the mux's connections, and returns the exit code. args, std
// and p are the client's arguments, streams and SSH environment. If it returns without calling Begin, the client must
// run the command itself.
type RunForClient func(ctx context.Context, client reach.MuxClient, p sshconfig.UserEnv, args []string, std command.IO) int

// commandRunner runs command lines on behalf of the "fleet" launcher, using this process's connections.
type commandRunner struct {
	runForClient       RunForClient
	outputAffectingEnv []string // this process's output-related settings; see outputAffectingEnv()
	planeConns         planeclient.TransportPool
}

func (r *commandRunner) run(ctx context.Context, c *server.Call) int {
	hasSameDirs := clipath.MuxSocket(c.Getenv, "", "") == clipath.MuxSocket(os.Getenv, "", "")
	if !hasSameDirs || !slices.Equal(outputAffectingEnv(c.Environ), r.outputAffectingEnv) {
		return 0 // the command has not begun, so the client runs it itself and ignores this exit code
	}
	std := command.IO{Stdin: c.Input(), Stdout: c.Writer(frontend.Stdout), Stderr: c.Writer(frontend.Notice),
		Getenv: c.Getenv, NotifySignals: c.Notify, Dir: c.WorkDir}
	std.HasControllingTerminal = func() bool { return c.ClientStreams()&frontend.HasTerminal != 0 }
	std.StdinRelaysTerminal = c.ClientStreams()&frontend.StdinTerminal != 0
	return r.runForClient(r.planeConns.NewContext(ctx), c, sshconfig.UserEnv{Environ: c.Environ, Dir: c.WorkDir}, c.Args, std)
}

// outputAffectingEnv returns the process-wide settings that can affect a command's output: the environment variables that
// libraries read directly, and the modification time of /etc/localtime. The mux runs a command for a client
// only if these settings are the same for both processes.
func outputAffectingEnv(environ []string) (out []string) {
	for _, kv := range environ {
		name, _, _ := strings.Cut(kv, "=")
		switch {
		case name == cmdflags.StrictVariable: // each command reads it from its client's environment
		case strings.HasPrefix(name, "FLEET_"), strings.HasPrefix(name, "SSL_CERT_"), strings.HasPrefix(name, "LC_"),
			strings.HasSuffix(strings.ToUpper(name), "_PROXY"), slices.Contains([]string{"USER", "LANG", "TZ", "GODEBUG"}, name):
			out = append(out, kv)
		}
	}

	if st, err := os.Lstat("/etc/localtime"); err == nil {
		out = append(out, st.ModTime().String())
	}

	slices.Sort(out)
	return out
}

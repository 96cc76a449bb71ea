package cli

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/agentd/login"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

// restartTimeout is how long `agentd login` waits for an agent that has announced its restart.
const restartTimeout = 15 * time.Second

type loginOptions struct {
	saveForOrders bool
	shellPID      int
}

func loginCommand() *command.Command {
	var opts loginOptions
	return &command.Command{Name: "login", Summary: "print a token for starting sessions with the environment of this login",
		Help: `Sessions started with the token inherit the environment variables, umask and resource limits of
the shell in which you run this command. fleet runs it once per SSH connection.`,
		Flags: command.Flags{command.Bool(&opts.saveForOrders, "keep", "save the environment for orders instead of printing a token, as fleet install does"),
			command.Int(&opts.shellPID, "process", 0, "use the initial environment of process `PID` (Linux only)")},
		Run: func(ctx context.Context, c *command.Call) error {
			d, acct, err := findDirs(ctx, c)
			if err != nil {
				return err
			}

			l := login.CaptureFromParent(ctx, acct.Home, opts.shellPID)
			l.Env = append(l.Env, wire.Bytes("SHELL="+acct.Shell)) // the account's shell may have changed since the agent started
			if opts.saveForOrders {
				// Orders come from other people too.
				l.Env = slices.DeleteFunc(l.Env, func(kv wire.Bytes) bool { return strings.HasPrefix(string(kv), "SUDO_") })
				return login.Save(d.Data, l)
			}

			for {
				minted, err := requestToken(ctx, d.Runtime, wire.MintTokenRequest{LoginEnv: l, By: actorOf(c)})
				if err == nil {
					_, err = c.Stdout.Println(minted.Token)
					return err
				}

				if st, missing := os.Stat(filepath.Join(d.Runtime, agentpath.RestartingFile)); missing != nil ||
					time.Since(st.ModTime()).Abs() > restartTimeout {
					return err
				}

				select {
				case <-ctx.Done():
					return ctx.Err()
				case <-time.After(100 * time.Millisecond):
				}
			}
		}}
}

// actorOf returns the person who runs this command, for the activity record.
func actorOf(c *command.Call) wire.Actor {
	if user := c.Getenv("SUDO_USER"); user != "" {
		return wire.Actor{Name: user, NameSource: wire.SourceSudo}
	}
	return wire.Actor{Name: c.Getenv(wire.ClaimedPersonEnvVar), NameSource: wire.SourceClaimed}
}

// saveLoginEnvIfMissing saves the umask, the limits and the general variables of this shell for orders, as fleet install does for
// its SSH login. It keeps a login that is saved already. The agent works without one, so a failure is only a note.
func (e *enrollment) saveLoginEnvIfMissing(ctx context.Context) {
	if kept, _ := login.Load(e.dirs.Data); kept != nil {
		return
	}
	l := login.CaptureAllowlistedEnv(ctx, e.account.Home, os.Environ())
	l.Env = append(l.Env, wire.Bytes("SHELL="+e.account.Shell))
	if err := login.Save(e.dirs.Data, l); err != nil {
		e.Notef("cannot save this shell's umask and environment, so orders will not inherit them: %v", err)
	}
}

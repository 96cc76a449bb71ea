package agentcmd

import (
	"context"
	"strings"

	"fleet.example/fleet/core/agentclient"
	"fleet.example/fleet/core/cli/reach"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/wire"
)

func rshCommand(via reach.Reach) *command.Command {
	flags := command.Flags{
		command.String(nil, "l", "", "fail unless the machine's account is `USER`"),
		command.Bool(nil, "n", "do not read standard input"),
		command.Bool(nil, "t", "run the command in a terminal"),
		command.Bool(nil, "T", "never use a terminal"),
		command.Strings(nil, "o", "`OPTION` of ssh; only User and SendEnv have an effect"),
		command.Bool(nil, "G", "only check the arguments; git uses this flag to recognize ssh"),
		forwardAgentFlag(), reach.WorkspaceFlag(),
	}
	for _, name := range []string{"4", "6", "C", "q", "x"} {
		flags = append(flags, command.Bool(nil, name, "").Hidden())
	}
	return &command.Command{Name: "rsh", Args: "[USER@]MACHINE [CMD…]", Summary: "run a command as ssh does, for rsync and git",
		Help: `fleet joins the words of CMD with spaces, and the account's shell runs that line. The command
gets standard input. Without CMD, fleet starts the login shell. The exit codes are those of
fleet exec.

The link of the machine decides how fleet connects. fleet therefore ignores the flags -4, -6,
-C, -q and -x of ssh, and refuses -p, -i, -F and -J.

  rsync -a -e 'fleet rsh' site/ box:www/
  GIT_SSH_COMMAND='fleet rsh' git clone box:src/app`,
		Min: 1, Max: 1, Rest: command.RestFollows, FailureExit: fault.ExecFailure, Flags: flags,
		Run: func(ctx context.Context, c *command.Call) error {
			req, users := rshRequest(c)
			word := c.Arg(0)
			if at := strings.LastIndexByte(word, '@'); at >= 0 {
				users, word = append(users, word[:at]), word[at+1:]
			}
			if err := fanout.CheckWord(word); err != nil {
				return err
			}
			if err := checkWorkspaceFlag(c); err != nil || c.Bool("G") {
				return err
			}
			m, err := via.Find(ctx, c, word)
			if err != nil {
				return err
			}
			if word != m.Name && word != m.ID { // no prefix matching: if web1 is gone, rsync --delete must not run on web10 instead
				return fault.New(fault.NotFound, wire.CodeNotFound, "no machine has the exact name %q", word).WithHint("did you mean %s?", m.Label())
			}
			for _, user := range users {
				if m.Link != nil && user != m.Link.Account {
					return fault.Usagef("%s runs as the account %q, not %q", m.Label(), m.Link.Account, user).
						WithHint("omit the user; fleet treats each account as a separate machine")
				}
			}
			return reach.WithAgentOf(ctx, fanout.Alone(c, m), via, func(o *fanout.One, t reach.Target, a *agentclient.Client) error {
				what, err := execOn(showPrepare(ctx, c, o), nil, o, t, a, req)
				if err == nil && what.Exit != 0 {
					return &command.Exit{Status: what.Exit}
				}
				return err
			})
		}}
}

// rshRequest builds the session request from the command line. It also returns the user names given with -l or
// -o User.
func rshRequest(c *command.Call) (req wire.SessionRequest, users []string) {
	req = wire.SessionRequest{Shell: len(c.Rest) == 0, Stdin: !c.Bool("n"), Workspace: c.String("w"), Env: map[string]string{}}
	if !req.Shell { // rely on $SHELL, which even old agents set to the login shell
		req.Argv = []string{"/bin/sh", "-c", `exec "$SHELL" -c "$1"`, "sh", strings.Join(c.Rest, " ")}
	}
	if req.Stdin && !c.Bool("T") && (c.Bool("t") || req.Shell && command.IsTerminal(c.Stdin)) {
		req.PTY = &wire.PTY{Term: c.Getenv("TERM")}
	}
	if c.IsSet("l") {
		users = append(users, c.String("l"))
	}
	for _, option := range c.StringSlice("o") {
		words := strings.FieldsFunc(option, func(r rune) bool { return strings.ContainsRune("= \t\"", r) })
		switch {
		case len(words) > 1 && strings.EqualFold(words[0], "User"):
			users = append(users, strings.Join(words[1:], " "))
		case len(words) > 1 && strings.EqualFold(words[0], "SendEnv"):
			for _, name := range words[1:] {
				if value := c.Getenv(name); value != "" {
					req.Env[name] = value
				}
			}
		case operator.GlobalsOf(c).Verbose:
			c.Notef("ignored: -o %s", option)
		}
	}
	return req, users
}

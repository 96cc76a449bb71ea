package localcmd

import (
	"bytes"
	"context"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/ssh/sshconfig"
)

func sshConfigCommand() *command.Command {
	return &command.Command{
		Name: "ssh-config", Args: "HOST", Summary: "show the SSH configuration for a host", Min: 1, Max: 1,
		Help: `fleet asks your OpenSSH for the configuration (ssh -G), and expands the tokens, variables and
~ in it, as ssh does when it connects. With --json, each keyword is a field. Keywords that can
have several values are lists.

The command does not connect, and writes no files of OpenSSH. With -v, it lists the settings
that fleet ignores on standard error.`,
		Flags: append(append(command.JSONFlags(false), operator.SSHFlags(new(sshconfig.Flags))...),
			command.String(nil, "l", "", "log in as `USER`")),
		Run: sshConfig,
	}
}

func sshConfig(ctx context.Context, c *command.Call) error {
	flags := operator.SSHOptionsAsGiven(c)
	flags.User = c.String("l")
	h, err := operator.FindHost(ctx, c, strings.TrimSpace(c.Arg(0)), flags)
	if err != nil {
		return err
	}
	conf, err := operator.SSHResolver(c.Getenv).Inspect(ctx, h.Destination, h.Flags)
	if err != nil {
		return err
	}
	for _, w := range conf.Warnings() {
		c.Notef("ssh: %s", w)
	}
	if operator.GlobalsOf(c).Verbose {
		c.Notef("%s", conf.Origin())
		for _, l := range conf.NotHonoured() {
			c.Notef("ignored: %s %s", l.Keyword, l.Value)
		}
	}
	if c.WantsJSON() {
		return c.Print(conf.Document())
	}
	var b bytes.Buffer
	text := command.NewText(&b)
	for _, l := range conf.Fields() {
		text.Printf("%s %s\n", l.Keyword, l.Value)
	}
	_, err = b.WriteTo(c.Stdout.Raw())
	return err
}

package people

import (
	"context"
	"fmt"
	"strings"
	"time"

	"fleet.example/fleet/core/cli/support/planeops"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
)

func personShowCommand() *command.Command {
	var opts personOptions
	return &command.Command{
		Name:       "show",
		ArgsUsage:  "NAME",
		Summary:    "show a user's keys, sessions, tokens and machines",
		Flags:      command.JSONFlags(false),
		MinArgs:    1,
		MaxArgs:    1,
		Positional: []*string{&opts.name},
		Run:        factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runPersonShow(ctx, c, opts) }),
	}
}

func runPersonShow(ctx context.Context, c *factory.Call, opts personOptions) error {
	if err := checkName(opts.name); err != nil {
		return err
	}
	_, client, err := c.Factory.ConnectPlane()
	if err != nil {
		return err
	}

	person, err := client.Person(ctx, opts.name)
	if err != nil {
		return planeops.ExplainUnknownPerson(ctx, client, opts.name, err)
	}
	if c.WantsJSON() {
		return c.PrintJSON(person)
	}
	return printPerson(c.Stdout, person)
}

func printPerson(out *command.Text, p wire.Person) error {
	w, flush := out.Buffered()
	row := func(k, format string, args ...any) { w.Printf("%-12s %s\n", k+":", fmt.Sprintf(format, args...)) }
	row("name", "%s", phrase.Sanitize(p.Name))
	row("role", "%s", phrase.Sanitize(p.Role))
	if p.LockedAt != nil {
		row("locked", "at %s by %s", p.LockedAt.DisplayLocal(), phrase.Sanitize(p.LockedBy))
	}

	row("since", "%s", p.CreatedAt.DisplayLocal())
	if p.LastLogin != nil {
		row("last login", "%s", p.LastLogin.DisplayLocal())
	}

	row("sessions", "%d", p.Sessions)
	if len(p.TokenNames) > 0 {
		row("tokens", "%s", phrase.Sanitize(strings.Join(p.TokenNames, ", ")))
	}
	if p.Machines != nil {
		row("machines", "%d", *p.Machines)
	}

	for _, k := range p.Keys {
		used := "never used"
		if k.LastUsed != nil {
			used = "last used " + k.LastUsed.DisplayLocal()
		}
		if k.CanVouchAt != nil && time.Now().Before(k.CanVouchAt.Time) {
			used += ", cannot sign changes until " + k.CanVouchAt.DisplayLocal()
		}
		row("key", "%s %s, %s", phrase.Sanitize(k.Type), phrase.Sanitize(k.Fingerprint), used)
	}

	return flush()
}

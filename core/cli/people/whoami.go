package people

import (
	"context"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
)

// whoamiDoc is the plane's response plus details that only this workstation knows.
type whoamiDoc struct {
	wire.Whoami
	IdentitySource string   `json:"identity_from,omitempty"` // where the identity comes from, in words
	KeySource      string   `json:"key_from,omitempty"`      // where the SSH key comes from, in words; absent for a token
	OtherPlaneURLs []string `json:"other_planes,omitempty"`  // the URLs of the other planes that this workstation knows
}

func whoamiCommand() *command.Command {
	return &command.Command{
		Name:    "whoami",
		Summary: "show who you are at the plane",
		Help:    "On standard error, fleet shows your key, where the identity and the key come from, and the other planes that this workstation knows.",
		Flags:   command.JSONFlags(false),
		Run:     factory.AdaptRun(runWhoami),
	}
}

func runWhoami(ctx context.Context, c *factory.Call) error {
	f := c.Factory
	p, client, err := f.ConnectPlane()
	if err != nil {
		return err
	}

	who, err := client.Whoami(ctx)
	if err != nil {
		return err
	}

	identityFrom, keyFrom := f.DescribeIdentitySource(p)
	others := slices.DeleteFunc(f.Dirs.KnownPlanes(), func(url string) bool { return url == p.URL() })
	if c.WantsJSON() {
		who.Schema = wire.SchemaWhoami
		return c.PrintJSON(whoamiDoc{Whoami: who, IdentitySource: identityFrom, KeySource: keyFrom, OtherPlaneURLs: others})
	}

	rights := who.Role
	if len(who.Scopes) > 0 {
		rights = "scopes " + strings.Join(who.Scopes, ",")
	}

	until := ""
	if who.ExpiresAt != nil {
		until = ", until " + who.ExpiresAt.Local().Format(time.DateTime)
	}

	_, err = c.Stdout.Printf("%s %s (%s) at %s%s\n", who.Kind, who.Name, rights, client.URL(), until)
	c.Notef("identity from %s", identityFrom)
	if who.KeyFingerprint != "" && keyFrom != "" {
		c.Notef("key %s from %s", who.KeyFingerprint, keyFrom)
	}
	if len(others) > 0 {
		c.Notef("other planes, for --plane: %s", strings.Join(others, ", "))
	}

	return err
}

package planecmd

import (
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/cli/ask"
	"fleet.example/fleet/core/cli/view"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/durable"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/planeclient"
	"fleet.example/fleet/core/printable"
	"fleet.example/fleet/core/wire"
)

func tokenCommand() *command.Command {
	return &command.Command{Name: "token", Summary: "manage automation tokens for scripts",
		Help: "A token cannot admit, approve or delete machines, and cannot add persons or tokens.",
		Sub: []*command.Command{
			{Name: "add", Args: "NAME", Summary: "create a token, and write its secret to --out", Min: 1, Max: 1,
				Flags: append(command.JSONFlags(false),
					command.Strings(nil, "scope", "`SCOPE`: read, rotate, order or logs; for several, use commas or repeat the flag"),
					command.Duration(nil, "expires", 0, "the token expires after `D`"),
					outFlag()),
				Run: tokenAdd},
			{Name: "ls", Summary: "list tokens", Flags: command.JSONFlags(false), Run: tokenList},
			{Name: "rm", Args: "NAME", Summary: "remove a token", Min: 1, Max: 1, Run: func(ctx context.Context, c *command.Call) error {
				if wire.CheckName(c.Arg(0)) != nil {
					return fault.Usagef("%q: %s", view.Clean(c.Arg(0)), wire.ErrName)
				}
				return ask.OnPlane(c, func(p *planeclient.Client) error { return p.DeleteToken(ctx, c.Arg(0)) })
			}},
		}}
}

// tokenScopes lists the valid token scopes.
var tokenScopes = []string{"read", "rotate", "order", "logs"}

func unknownScope(s string) bool { return !slices.Contains(tokenScopes, s) }

func outFlag() command.Flag {
	return command.String(nil, "out", "", "new private `FILE` for the secret, or - for standard output")
}

func tokenAdd(ctx context.Context, c *command.Call) error {
	var scopes []string
	for _, s := range c.StringSlice("scope") {
		scopes = append(scopes, strings.Split(s, ",")...)
	}
	switch {
	case wire.CheckName(c.Arg(0)) != nil:
		return fault.Usagef("%q: %s", c.Arg(0), wire.ErrName)
	case len(scopes) == 0:
		return fault.Usagef("a token needs at least one --scope")
	case slices.ContainsFunc(scopes, unknownScope):
		return fault.Usagef("--scope: %q is not one of %s", view.Clean(scopes[slices.IndexFunc(scopes, unknownScope)]), strings.Join(tokenScopes, ", "))
	case c.Span("expires") <= 0:
		return fault.Usagef("a token needs --expires")
	}
	if err := checkOut(c); err != nil {
		return err
	}
	return ask.OnPlane(c, func(p *planeclient.Client) error {
		t, err := p.CreateToken(ctx, wire.TokenRequest{Name: c.Arg(0), Scopes: scopes, ExpiresS: c.Span("expires").Seconds()})
		if err != nil {
			return err
		}
		if err := handOut(c, t.Secret); err != nil {
			// Delete the token, which is useless now that its secret could not be saved.
			return errors.Join(err, p.DeleteToken(context.WithoutCancel(ctx), t.Name))
		}
		if c.WantsJSON() {
			t.Token.Schema = wire.SchemaToken
			return c.Print(t.Token)
		}
		return nil
	})
}

// checkOut checks --out before the plane creates a secret.
func checkOut(c *command.Call) error {
	out := c.String("out")
	switch {
	case out == "":
		return fault.Usagef("--out is missing").WithHint("add --out FILE to write the secret to a new file, or --out - to print it")
	case out == "-" && c.WantsJSON():
		return fault.Usagef("--out - and --json cannot both write to standard output")
	case out != "-" && operator.Exists(out):
		return fault.Usagef("%s exists already", out).WithHint("--out needs a new file")
	case out != "-" && !operator.Exists(filepath.Dir(out)):
		return fault.Usagef("--out: no such directory: %s", filepath.Dir(out))
	}
	return nil
}

// handOut writes a secret to a new private file, or to standard output.
func handOut(c *command.Call, secret string) error {
	if out := c.String("out"); out != "-" {
		err := durable.CreateFile(out, []byte(secret+"\n"), 0o600)
		if errors.Is(err, fs.ErrExist) {
			return fault.Usagef("%s exists already", out)
		}
		return err
	}
	_, err := c.Stdout.Println(secret)
	return err
}

func tokenList(ctx context.Context, c *command.Call) error {
	return ask.OnPlane(c, func(p *planeclient.Client) error {
		t, err := p.Tokens(ctx)
		if err != nil {
			return err
		}
		if c.WantsJSON() {
			if t.Tokens == nil {
				t.Tokens = []wire.Token{}
			}
			return c.Print(t)
		}
		if len(t.Tokens) == 0 {
			c.Notef("no tokens")
			return nil
		}
		return TokenGrid(t.Tokens, time.Now()).Write(view.ScreenOf(c))
	})
}

func TokenGrid(list []wire.Token, now time.Time) *view.Grid {
	g := &view.Grid{Head: []string{"NAME", "OWNER", "SCOPES", "ENDS IN", "LAST USED"}, Flex: []int{0, 1, 2}}
	for _, k := range list {
		used, ends := "never", view.Cell{Text: "ended", Shade: view.Bad}
		if k.LastUsed != nil {
			used = printable.Age(now.Sub(k.LastUsed.Time)) + " ago"
		}
		if left := k.ExpiresAt.Sub(now); left > 0 {
			ends = view.Cell{Text: printable.Age(left)}
		}
		g.Add(view.Cell{Text: k.Name}, view.Cell{Text: k.Owner}, view.Cell{Text: strings.Join(k.Scopes, ",")}, ends, view.Cell{Text: used})
	}
	return g
}

// pinFlag returns the --ca-pin flag that a person needs for their first login to this plane. It returns "" if
// the plane has a publicly trusted certificate.
func pinFlag(rootsPEM string) string {
	block, _ := pem.Decode([]byte(rootsPEM))
	if block == nil {
		return ""
	}
	root, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return ""
	}
	return fmt.Sprintf(" --ca-pin sha256:%x", sha256.Sum256(root.RawSubjectPublicKeyInfo))
}

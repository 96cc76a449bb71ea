package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"fleet.example/fleet/agentd/signers"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/command/keylimitflags"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/text/printable"
)

const maxKeyFile = 1 << 20

type signersAddOptions struct {
	keyLimits     keylimitflags.Options
	requestTimeMS int64
	mayDropLimits bool
}

type signersRemoveOptions struct {
	requestTimeMS int64
}

func signersCommand() *command.Command {
	var add signersAddOptions
	var remove signersRemoveOptions
	return &command.Command{Name: "signers", Summary: "manage the keys whose signatures this machine accepts",
		Sub: []*command.Command{
			{Name: "ls", Summary: "list the keys", Flags: command.JSONFlags(false), Run: withDirs(listSigners)},
			{Name: "add", Summary: "add public keys from standard input, one per line",
				Flags: add.keyLimits.Flags().With(requestTimeFlag(&add.requestTimeMS),
					command.Bool(&add.mayDropLimits, "yes", "allow removing an existing key's allowlist or expiry date")),
				Run: withDirs(add.run)},
			{
				Name:      "rm",
				ArgsUsage: "FINGERPRINT…",
				Summary:   "remove keys",
				MinArgs:   1,
				MaxArgs:   -1,
				Flags:     command.Flags{requestTimeFlag(&remove.requestTimeMS)},
				Run:       withDirs(remove.run),
			},
			signersSyncCommand(),
			{Name: "show", Summary: "print the team's signed member lists, for fleet team merge", Hidden: true, Run: withDirs(printMemberListChain)},
			{Name: "pin", Summary: "print the pin of the current member list, for fleet team sync", Hidden: true, Run: withDirs(printMemberListPin)},
			{Name: "report", Summary: "make the agent report the keys to the plane now", Hidden: true, Run: withDirs(logAndReportSigners)},
		}}
}

func requestTimeFlag(into *int64) command.Flag {
	return command.Int(into, "number", 0, "time of the request, in `MS` since 1970 (default: now); never overrides a later removal")
}

func listSigners(_ context.Context, c *command.Call, d agentpath.Dirs) error {
	list, err := signers.List(d.Data)
	return c.PrintResult(wire.Signers{Schema: wire.SchemaSigners, Signers: append([]wire.Signer{}, list...)}, err, func() error {
		for _, s := range list {
			rights := ""
			switch s.Kind() {
			case wire.SignerOrdersOnly:
				rights = "orders only"
			case wire.SignerLimited:
				rights = printable.Line(signerfile.DescribeRightsAndScope(s))
			}
			c.Stdout.Println(strings.TrimRight(fmt.Sprintf("%s  %-11s  %s", s.Fingerprint, rights, printable.Line(s.Comment)), " "))
		}
		return nil
	})
}

func (opts *signersAddOptions) run(ctx context.Context, c *command.Call, d agentpath.Dirs) error {
	text, err := io.ReadAll(io.LimitReader(c.InterruptibleStdin(), maxKeyFile+1))
	switch {
	case err != nil:
		return fmt.Errorf("cannot read the public keys: %w", err)
	case len(text) > maxKeyFile:
		return fault.Usagef("standard input is too long (limit %d bytes)", maxKeyFile)
	}

	keys, warnings, err := signerfile.ParseStrict(text)
	if err != nil {
		return err
	}
	if len(keys) == 0 {
		return errors.New("standard input contains no public key")
	}

	for _, warning := range warnings {
		c.Notef("warning: %s", warning)
	}

	if keys, err = opts.keyLimits.LimitKeys(keys, time.Now()); err != nil {
		return err
	}
	if err := cmp.Or(opts.checkLimitsKept(d.Data, keys), refuseIfDiskForgets(ctx, d)); err != nil {
		return err
	}
	defer trackSignerChanges(ctx, c, d)()

	changed, err := signers.AddOrUpdate(d.Data, keys, cmp.Or(signers.ChangeNumber(opts.requestTimeMS), signers.LocalChangeNumber))
	if errors.Is(err, signers.ErrRemovedSince) {
		return fault.New(fault.Refused, "signer_removed", "%w", err)
	}
	if err != nil {
		return err
	}

	c.Notef("keys added: %d", len(changed))
	return nil
}

// checkLimitsKept returns an error if a key would lose its allowlist or its expiry date without --yes. That usually means that
// the user did not repeat a flag.
func (opts *signersAddOptions) checkLimitsKept(data string, keys []wire.Signer) error {
	have, err := signers.List(data)
	if err != nil || opts.mayDropLimits {
		return err
	}

	for _, key := range keys {
		old, _ := signerfile.Find(have, key.Fingerprint)
		switch {
		case old.HasAllowlist() && !key.HasAllowlist():
			return fault.New(fault.Refused, "would_widen",
				"cannot give limited key %s permission to run any command; pass --allow and --allow-script again, remove the key first, or add --yes", key.Fingerprint)
		case !old.ExpiresAt().IsZero() && key.ExpiresAt().IsZero():
			return fault.New(fault.Refused, "would_widen", "cannot remove the expiry date of key %s; pass --until again, or add --yes", key.Fingerprint)
		}
	}

	return nil
}

func (opts *signersRemoveOptions) run(ctx context.Context, c *command.Call, d agentpath.Dirs) error {
	defer trackSignerChanges(ctx, c, d)()
	missing, err := signers.Remove(d.Data, c.Args, signers.ChangeNumber(cmp.Or(opts.requestTimeMS, time.Now().UnixMilli())))
	if err == nil && len(missing) > 0 {
		err = fault.New(fault.NotFound, "no_signer", "not a signer of this machine: %s", strings.Join(missing, ", "))
	}
	if err != nil {
		return err
	}
	return errIfRemovalTemporary(ctx, d)
}

// logAndReportSigners is for fleet install, which writes the files itself.
func logAndReportSigners(ctx context.Context, c *command.Call, d agentpath.Dirs) error {
	keys, _ := signers.ListReadable(d.Data)
	acting, record := actorContextAndRecorder(ctx, c, d)
	for _, key := range keys {
		record.AddSignerAction(acting, "install", key)
	}
	requestSignerReport(ctx, d)
	return nil
}

// requestSignerReport makes the agent report its signers to the plane at once. An agent that does not run reports them
// when it starts.
func requestSignerReport(ctx context.Context, d agentpath.Dirs) {
	newMintClient(d.Runtime).call(ctx, "POST", wire.PathRefresh, nil, nil)
}

package signers

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"fleet.example/fleet/core/cli/support/agentmaint"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/command/keylimitflags"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/workstation/localstate"
)

type addOptions struct {
	publicKeyFiles []string
	mayDropLimits  bool
	keyLimits      keylimitflags.Options
	orderFallback  agentmaint.Options
}

func addCommand(b installenv.Build) *command.Command {
	opts := new(addOptions)
	return &command.Command{
		Name:      "add",
		ArgsUsage: "MACHINE…|SELECTOR",
		Summary:   "add your login key, or the keys in a file",
		Help: `If the machine already has the key, this command replaces the key's permissions. It refuses to
remove the key's allowlist or expiry date, unless you pass --yes.

--allow and --allow-script create a limited key. The machine runs only those commands and
scripts for the key, without variables, input, files, a directory or a workspace. It refuses
everything else as not_allowed, including --fetch, --repair, --alone and requests to stop other
signers' orders. COMMAND is split into words using shell rules. If it needs a shell, as a
pipeline does, the machine allows sh -c COMMAND. A date without a time means the start of that
day on this workstation.

--allow-files lets the key send files to its scripts, so the key can do anything that the
scripts do with those files. The machine refuses links that point outside the files, and
top-level hidden files or Python and Node.js modules. --allow-release lets the key publish a
release, but not remove it.

The command= and expiry-time= options in the --key file act as --allow and --until.

On their own, --orders-only and --until protect only against mistakes: such a key can run any
command, including one that grants it full access.

` + agentmaint.OrOrderHelp,
		MaxArgs: -1,
		Flags: signersFlags(
			command.Strings(&opts.publicKeyFiles, "key", "public keys in `FILE`, one per line, or - for standard input").KeepSpace(),
			command.Bool(&opts.mayDropLimits, "yes", "allow removing an existing key's allowlist or expiry date"),
		).With(opts.keyLimits.Flags()...).With(opts.orderFallback.Flags()...),
		Run: factory.AdaptRun(installenv.WithEnv(b, opts.run)),
	}
}

func (opts *addOptions) run(ctx context.Context, e *installenv.Env, c *factory.Call) error {
	keys, err := opts.readKeys(c)
	if err != nil {
		return err
	}

	if keys, err = opts.keyLimits.LimitKeys(keys, time.Now()); err != nil {
		return err
	}

	sel, err := opts.orderFallback.ParseSelection(c.Call, signersSpec)
	if err != nil {
		return err
	}

	installer, err := e.InstallerWithoutLogin()
	if err != nil {
		return err
	}

	return opts.orderFallback.RunChange(ctx, c, sel,
		signersAddition{installer: installer, keys: keys, mayDropLimits: opts.mayDropLimits, changeTimestampFlag: agentmaint.NewChangeTimestampFlag()})
}

// signersAddition adds signers to machines. It formats the request so that an older agent refuses it rather than
// ignoring a key's limits.
type signersAddition struct {
	installer           *install.Env
	keys                []wire.Signer
	mayDropLimits       bool
	changeTimestampFlag string
}

// requireLimitsArg changes nothing, but is a usage error for the agents that would ignore some of a key's limits.
const requireLimitsArg = "--allow-files=false"

// agentdArgsAndInput returns the arguments and the input of agentd.
func (a signersAddition) agentdArgsAndInput() (args []string, input []byte) {
	args = []string{"signers", "add"}
	if a.mayDropLimits {
		args = append(args, "--yes")
	}

	switch len(a.keys) {
	case len(signerfile.OfKind(a.keys, wire.SignerFull)):
		return args, signerfile.Format(a.keys)
	case len(signerfile.OfKind(a.keys, wire.SignerOrdersOnly)):
		return append(args, "--orders-only", requireLimitsArg), signerfile.FormatWithoutLimits(a.keys)
	}
	return append(args, requireLimitsArg), signerfile.Format(a.keys)
}

func (a signersAddition) addOverSSH(ctx context.Context, link localstate.Link) (changed bool, _ error) {
	args, input := a.agentdArgsAndInput()
	return a.installer.RunAgentdOnSigners(ctx, link, input, args...)
}

func (a signersAddition) AsOrder(agent wire.MachineAgent) (agentmaint.Order, error) {
	args, input := a.agentdArgsAndInput()
	words := slices.Concat([]string{string(input)}, args, []string{a.changeTimestampFlag})
	order := agentmaint.ShellOrder(agentmaint.AddSignersScript, words...)
	order.BatchKind = wire.KindSigners
	return order, agentmaint.RequireMaintenanceOrders(agent)
}

func (a signersAddition) OverSSH(ctx context.Context, one *fanout.MachineCall) (fanout.Outcome, error) {
	changed, err := a.addOverSSH(ctx, *one.Link)
	if err != nil {
		return fanout.Outcome{}, err
	}

	description := "accepts the key (" + signerfile.DescribeRightsAndScope(a.keys[0]) + ")"
	if len(a.keys) > 1 {
		description = "accepts the keys " + signerfile.DescribeFingerprints(a.keys)
	}
	return fanout.Outcome{Description: description, Changed: &changed}, nil
}

// readKeys returns the public keys from the file that --key names. Without --key, it returns
// the public key with which the user logged in.
func (opts *addOptions) readKeys(c *factory.Call) ([]wire.Signer, error) {
	if len(opts.publicKeyFiles) > 1 {
		return nil, fault.Usagef("cannot use --key more than once").WithHint("put the keys in one file, one per line")
	}
	if len(opts.publicKeyFiles) == 0 {
		p, err := c.Factory.Plane()
		if err != nil {
			return nil, err
		}
		if p.Login().PublicKey() == "" {
			return nil, fault.Usagef("--key is missing, and this workstation does not know your login key")
		}
		keys, _, err := signerfile.ParseStrict([]byte(p.Login().PublicKey()))
		return keys, err
	}

	file := opts.publicKeyFiles[0]
	var b []byte
	var err error
	if file == "-" {
		b, err = io.ReadAll(io.LimitReader(c.InterruptibleStdin(), keyring.MaxFile+1))
	} else {
		b, err = artifact.ReadFileLimited(file, keyring.MaxFile)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read the public keys: %w", err)
	}

	if len(b) > keyring.MaxFile {
		return nil, fault.Usagef("--key: the public keys are longer than %d bytes", keyring.MaxFile)
	}

	return keyring.ParseSigners(c.Call, "--key", file, b)
}

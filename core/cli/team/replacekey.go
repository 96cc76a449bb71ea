package team

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"fleet.example/fleet/core/cli/people"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/cli/support/teamautosave"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/team"
)

type replaceKeyOptions struct {
	newKeyFile, oldFingerprint, invitePath string
	yes                                    bool
}

func replaceKeyCommand(b installenv.Build) *command.Command {
	opts := new(replaceKeyOptions)
	return &command.Command{
		Name:      "replace-key",
		ArgsUsage: "FILE",
		Summary:   "replace an SSH key everywhere (administrators only)",
		Help: `FILE is your new key. fleet adds it to the team, logs in with it, re-signs your good release
versions, and removes the old key from the plane, the depot and all machines. If the command is
interrupted, run it again. For a stolen key, use fleet team rm --distrust instead.

With --invite, FILE is the public key of your new workstation, and logging in there removes the
old key. With --old and --invite, you replace a colleague's key immediately, and become the
author of its good versions.

fleet changes nothing while a version signed with the old key is rolling out. It lists the old
key's other waiting orders, then cancels them. Sessions that the old key started over a relayed
connection end too. The exit codes are the same as for fleet team rm.`,
		MinArgs:    1,
		MaxArgs:    1,
		Positional: []*string{&opts.newKeyFile},
		Flags: command.Flags{
			command.String(&opts.invitePath, "invite", "", "write an invitation for the new key to the new private `FILE`"),
			command.String(&opts.oldFingerprint, "old", "", "replace the key with this `FINGERPRINT` (default: your login key)"),
			command.Bool(&opts.yes, "yes", "do not prompt for confirmation"),
			command.JSONErrorsFlag(),
		},
		Run: factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return opts.run(ctx, b, c) }),
	}
}

func (opts *replaceKeyOptions) run(ctx context.Context, b installenv.Build, c *factory.Call) error {
	r, err := opts.plan(c)
	if err != nil {
		return err
	}

	r.build = b
	if r.OldFingerprint == r.NewKey.Fingerprint {
		c.Notef("%s is already your key; nothing was changed", r.OldFingerprint)
		return nil
	}

	if err := r.preflight(ctx); err != nil {
		return fmt.Errorf("nothing was changed: %w", err)
	}

	c.Notef("replacing %s's key %s with %s", r.Member, r.OldFingerprint, r.NewKey.Fingerprint)
	if opts.invitePath != "" && opts.oldFingerprint == "" {
		c.Notef("This replaces your own key. To replace a colleague's key, add --old FINGERPRINT.")
	}

	if settings := r.plane.Team().Settings; settings != nil && settings.SyncAuthorizedKeys {
		c.Notef("fleet also removes the old key from authorized_keys. Make sure that ssh offers the new key, with ssh-add or IdentityFile.")
	}
	if err := c.ConfirmIfInteractive(ctx, opts.yes, "Continue (yes/no)? "); err != nil {
		return err
	}

	return withResumeHint(opts.replace(ctx, r), c.RerunCommand())
}

// plan finds the two keys, and checks the command line against the team's list.
func (opts *replaceKeyOptions) plan(c *factory.Call) (*keyReplacement, error) {
	p, err := teamautosave.RequireTeamPlane(c)
	if err != nil {
		return nil, err
	}

	v := p.Team()
	if err := cmp.Or(v.Mode().RequireUpgraded("fleet team replace-key"), checkWorkstationInvite(v, opts.invitePath)); err != nil {
		return nil, err
	}
	if c.Factory.Identity.HasAutomationToken() || p.Login().KeyFingerprint() == "" {
		return nil, fault.Usagef("fleet team replace-key requires a login, and cannot be used with a token").WithSteps(remedy.Fix("", "login"))
	}

	r := &keyReplacement{call: c, plane: p}
	if r.NewKey, err = opts.readNewKey(c.Call); err != nil {
		return nil, err
	}

	r.OldFingerprint = cmp.Or(strings.TrimSuffix(opts.oldFingerprint, "="), p.Login().OldKeyOfReplacement(r.NewKey.Fingerprint), p.Login().KeyFingerprint())
	if r.OldFingerprint == r.NewKey.Fingerprint && r.OldFingerprint == p.Login().KeyFingerprint() {
		return r, nil
	}

	if r.KeyReplacement, err = team.PlanKeyReplacement(v, r.OldFingerprint, r.NewKey); err != nil {
		return nil, err
	}

	byAdmin := remedy.Fix("with the new public key",
		"team", "replace-key", "FILE", "--old", r.OldFingerprint, "--invite", team.UnusedInviteFileName(r.Member)).WithPlaceholder()
	if own, _ := teamlist.FindKey(v.MemberList.Keys(), p.Login().KeyFingerprint()); !own.Admin {
		return nil, fault.New(fault.Refused, "not_an_admin", "only an administrator can remove a key from the member list").
			WithSteps(byAdmin.PerformedBy("an administrator"))
	}
	if opts.invitePath == "" && r.Member != v.SignerName(p.Login().KeyFingerprint()) {
		return nil, fault.Usagef("cannot replace the key: its owner %s needs an invitation", r.Member).WithSteps(byAdmin)
	}

	return r, nil
}

// readNewKey reads the new key from FILE. If this workstation is going to use the key, readNewKey makes a test signature to be
// sure that it can.
func (opts *replaceKeyOptions) readNewKey(c *command.Call) (wire.Signer, error) {
	if opts.invitePath != "" {
		return readOneKey(c, opts.newKeyFile)
	}

	key, done, err := keyring.OpenLoginKey(c, "FILE", opts.newKeyFile, nil)
	if err != nil {
		return wire.Signer{}, fault.Of(err).AddSteps(remedy.Fix("specify the private key; for another workstation's public key, add --invite FILE"))
	}
	defer done()

	if keyring.NeedsTouch(key) {
		c.Notef("touch your new security key")
	}

	_, err = artifact.Sign([]byte("fleet team replace-key\n"), key, wire.NamespaceLogin)
	return signerfile.FullAccessSigner(key.PublicKey()), err
}

func (opts *replaceKeyOptions) replace(ctx context.Context, r *keyReplacement) error {
	if err := r.addNewKeyEverywhere(ctx); err != nil {
		return err
	}

	switch {
	case opts.invitePath == "":
		if err := r.switchLogin(ctx, opts.newKeyFile); err != nil {
			return err
		}
		return r.retireOldKey(ctx)
	case r.OldFingerprint == r.plane.Login().KeyFingerprint(): // a key cannot remove itself, so the new workstation removes it
		return r.writeInvitation(ctx, opts.invitePath, r.OldFingerprint)
	}

	retireErr := r.retireOldKey(ctx)
	if retireErr != nil && !isOnlyAwaitingMachines(retireErr) {
		return retireErr
	}

	return cmp.Or(r.writeInvitation(ctx, opts.invitePath, ""), retireErr)
}

// KeyReplacementFinisher returns the part of fleet login that removes the key which the invitation replaces.
func KeyReplacementFinisher(b installenv.Build) people.FinishKeyReplacementFunc {
	return func(ctx context.Context, c *factory.Call, old string) error {
		c.Factory.FetchTeamOnce()
		p, err := teamautosave.RequireTeamPlane(c)
		if err != nil {
			return err
		}

		login := p.Login()
		next, _ := teamlist.FindKey(p.Team().MemberList.Keys(), login.KeyFingerprint())
		if !next.Admin {
			return fault.New(fault.Refused, "not_an_admin", "you are logged in, but only an administrator can remove your old key %s", old)
		}

		r := &keyReplacement{build: b, call: c, plane: p}
		r.KeyReplacement, err = team.PlanKeyReplacement(p.Team(), old, next.Signer)
		if err == nil {
			err = r.preflight(ctx)
		}
		if err == nil {
			err = r.retireOldKey(ctx)
		}

		return withResumeHint(err, command.Quote("fleet", "team", "replace-key", cmp.Or(login.KeyFile(), login.KeyFingerprint())))
	}
}

// withResumeHint adds the command that resumes the replacement to an error.
func withResumeHint(err error, again string) error {
	if err == nil || isOnlyAwaitingMachines(err) {
		return err
	}
	return fault.Of(fmt.Errorf("the replacement is incomplete, so keep both keys: %w", err)).AddSteps(withRerunCommand(remedy.Fix("to continue"), again))
}

// isOnlyAwaitingMachines reports whether err only means that some machines are offline and have yet to receive the change.
func isOnlyAwaitingMachines(err error) bool {
	exit, is := errors.AsType[*command.SilentExit](err)
	return is && exit.Status == fault.NotYet
}

package factory

import (
	"cmp"
	"slices"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/teamdir"
)

// renewalWindow is the remaining lifetime below which a job renews its login session, so that the session outlasts a
// command that waits for its orders.
const renewalWindow = 6 * time.Hour

// planeToken returns what the command presents to the plane.
func (f *Factory) planeToken(p *localstate.Plane, client *planeclient.Client) (secret.Text, error) {
	if f.Identity.HasAutomationToken() {
		return localstate.ReadTokenFile(f.rootCall.ResolvePath(f.Identity.TokenFile))
	}

	if p.Team() != nil {
		f.autoLoginOnce.Do(func() { f.autoLoginErr = f.autoLogIn(f.rootCall.Call, p, client) })
		if f.autoLoginErr != nil {
			return secret.Text{}, f.autoLoginErr
		}
	}

	token, err := p.Login().SessionToken()
	if err == nil || !p.Login().SessionSeemsExpired() {
		return token, err
	}

	if wrong := fault.Of(client.DetectClockSkew(f.rootCall.Context())); wrong != nil { // another login would not help
		wrong.ExitStatus = fault.NeedPerson
		return token, wrong
	}

	return token, err
}

// autoLoginKey returns the key with which fleet logs in automatically, as it does for jobs and limited keys. It returns
// nil if the user must run fleet login.
func (who Identity) autoLoginKey(p *localstate.Plane) *keyring.Source {
	login := p.Login()
	switch {
	case who.JobInvitation != nil:
		return who.JobKey()
	case login.HasLimitedKey():
		return cmp.Or(who.envKey, keyring.NewSource(KeyVariable, ""))
	case who.envKey == nil, p.Team() == nil: // without a team, the variable only signs
		return nil
	case login.KeyFingerprint() == "", p.Team().MemberList.IsFormerKey(login.KeyFingerprint()): // there is no member's login to overwrite
		return who.envKey
	case who.envKey.ReusablePath() != login.KeyFile(): // a member can have set the variable for artifacts
		return nil
	case login.KeyFile() != "", who.isLoggedInWithEnvKey(p): // the same file or content has logged in before
		return who.envKey
	}

	return nil
}

// autoLogIn logs in automatically if autoLoginKey returns a key and there is no session with enough time left.
func (f *Factory) autoLogIn(c *command.Call, p *localstate.Plane, client *planeclient.Client) error {
	source := f.Identity.autoLoginKey(p)
	if source == nil {
		f.warnIgnoredJobKey(p)
		return nil
	}

	isUnnamed := f.Identity.envKey == nil && source != f.Identity.flagKey
	if isUnnamed || source.Fingerprint() == p.Login().KeyFingerprint() {
		if lasts, err := hasFreshSession(c, p, client); lasts || err != nil {
			return err
		}
	}

	key, done, err := source.Open(c, p)
	if err != nil {
		return err
	}
	defer done()

	if err := f.Identity.rejectMemberKeyForJob(p.Team(), ssh.FingerprintSHA256(key.PublicKey())); err != nil {
		return err
	}
	if err := logIn(c, p, client, key); err != nil || isUnnamed {
		return err
	}

	return p.Login().SetKeyFile(source.ReusablePath())
}

// renewAutoLogin returns a new session for a command whose automatic login ended while it ran.
func (f *Factory) renewAutoLogin() (secret.Text, error) {
	p, err := f.Plane()
	if err != nil {
		return secret.Text{}, err
	}
	client, err := f.tokenlessPlaneClient(p)
	if err != nil {
		return secret.Text{}, err
	}

	if err := f.autoLogIn(f.rootCall.Call, p, client); err != nil {
		return secret.Text{}, err
	}
	return p.Login().SessionToken()
}

// rejectMemberKeyForJob rejects a full member's key when a job's invitation is set, so that the job cannot act as that member by
// accident.
func (who Identity) rejectMemberKeyForJob(v *teamdir.View, fingerprint string) error {
	holder, key := v.KeyHolder(fingerprint)
	switch {
	case who.JobInvitation == nil, key == nil, key.Limited:
		return nil
	case slices.Contains(who.JobInvitation.SSHKeyFingerprints, fingerprint): // an administrator has lifted the job's limits
		return nil
	case len(who.JobInvitation.SSHKeyFingerprints) == 0 && who.envKey != nil: // possibly the same case, but older invitations do not name their key
		return nil
	}
	return fault.Usagef("cannot use the job invitation in %s: key %s belongs to user %s", InviteVariable, fingerprint, holder.Name).
		WithSteps(remedy.Fix("set " + KeyVariable + " to the job's key"))
}

// warnIgnoredJobKey warns if KeyVariable holds a job's key but is being ignored. That happens when a job runs in a
// member's account without its invitation, and so acts as the member.
func (f *Factory) warnIgnoredJobKey(p *localstate.Plane) {
	if f.Identity.envKey == nil {
		return
	}
	if holder, key := p.Team().KeyHolder(f.Identity.envKey.Fingerprint()); key != nil && key.Limited {
		f.rootCall.Notef("fleet: warning: acting as %s, although %s contains the key of %s; a job also needs %s",
			p.Login().Person(), KeyVariable, holder.Name, InviteVariable)
	}
}

// hasFreshSession reports whether the login session is valid for longer than renewalWindow. It asks the plane, because a
// role change or a restore can end a session early.
func hasFreshSession(c *command.Call, p *localstate.Plane, client *planeclient.Client) (bool, error) {
	token, err := p.Login().SessionToken()
	if err != nil {
		return false, nil
	}
	me, err := client.WithToken(token).Whoami(c.Context())
	if fault.CodeOf(err) == wire.CodeLoginRequired {
		return false, nil
	}
	return me.ExpiresAt != nil && time.Until(me.ExpiresAt.Time) > renewalWindow, err
}

func logIn(c *command.Call, p *localstate.Plane, client *planeclient.Client, key ssh.Signer) error {
	ctx := c.Context()
	public := signerfile.FullAccessSigner(key.PublicKey())
	challenge, err := client.Challenge(ctx)
	if err != nil {
		return err
	}
	if keyring.NeedsTouch(key) {
		c.Notef("touch your security key to log in")
	}

	signature, err := artifact.Sign(wire.LoginTextToSign(challenge.Nonce, p.URL()), key, wire.NamespaceLogin)
	if err != nil {
		return err
	}

	answer, err := client.Login(ctx, wire.LoginRequest{Nonce: challenge.Nonce, PlaneURL: p.URL(), PublicKey: public.PublicKey, Signature: string(signature)})
	if err != nil {
		return withRefusedKeyHint(fault.Of(keyring.AddTriedKeyToError(err, key.PublicKey(), nil)), p, public.Fingerprint)
	}

	if err := p.Login().Save(ctx, p.URL(), p.RootsPEM(), public.Fingerprint, answer); err != nil {
		return err
	}

	return p.Login().SavePublicKey(ctx, public.PublicKey)
}

// CanRenewLogin reports whether fleet can offer to log in again: a user has logged in on this workstation before, and
// the command is not using a token or an automatic login.
func (f *Factory) CanRenewLogin() bool {
	p, err := f.Plane()
	return err == nil && f.ActsAsUser() && p.Login().KeyFingerprint() != ""
}

// ActsAsUser reports whether the command relies on a user's login, and not on a token, a job's key or a limited key.
func (f *Factory) ActsAsUser() bool {
	p, err := f.Plane()
	return err == nil && !f.Identity.HasAutomationToken() && f.Identity.autoLoginKey(p) == nil
}

// LoginQuestion offers RenewLogin.
const LoginQuestion = "fleet: your login has expired; log in again? [y/N] "

// SkipLoginOffer keeps ConnectPlane from asking, for a command that makes its own offer.
func (f *Factory) SkipLoginOffer() { f.offerLoginOnce.Do(func() {}) }

// offerLogin renews an expired login if the user typed the command, is watching its output, and agrees.
func (f *Factory) offerLogin() error {
	c := f.rootCall
	if c.PromptsDisabled() || c.WantsJSON() || !command.IsTerminal(c.Stdout) || !f.CanRenewLogin() {
		return nil
	}

	if p, err := f.Plane(); err != nil || !p.Login().SessionSeemsExpired() {
		return err
	}

	terminal := command.OpenForegroundTerminal()
	if terminal == nil {
		return nil
	}
	defer terminal.Close()

	f.ScreenMu.Lock()
	defer f.ScreenMu.Unlock()

	if yes, err := terminal.Confirm(c.Context(), LoginQuestion); !yes {
		return err
	}

	return f.RenewLogin()
}

// RenewLogin logs in again with the key of the last login. The user must have agreed.
func (f *Factory) RenewLogin() error {
	p, err := f.Plane()
	if err != nil {
		return err
	}

	client, err := f.tokenlessPlaneClient(p)
	if err != nil {
		return err
	}

	key, done, err := keyring.NewSource("fleet login -i", "").Open(f.rootCall.Call, p)
	if err != nil {
		return err
	}
	defer done()

	if ssh.FingerprintSHA256(key.PublicKey()) != p.Login().KeyFingerprint() {
		return fault.New(fault.NeedPerson, wire.CodeLoginRequired, "cannot find the key you last logged in with").WithSteps(remedy.Fix("", "login", p.URL()))
	}

	return logIn(f.rootCall.Call, p, client, key)
}

// WithLimitedKeyHint gives a refused fleet login the hint that other commands give, if the key is a limited key of the team.
// It returns the errors of other keys unchanged.
func (f *Factory) WithLimitedKeyHint(url, fingerprint string, refusal error) error {
	p, err := f.openPlane(localstate.PlaneSelection{URL: url})
	if err != nil || p.Login().KeyFingerprint() != fingerprint || !p.Login().HasLimitedKey() {
		return refusal
	}
	return withRefusedKeyHint(fault.Of(refusal), p, fingerprint)
}

// withRefusedKeyHint adds what the team's list says about a key that the plane has refused.
func withRefusedKeyHint(f *fault.Error, p *localstate.Plane, fingerprint string) error {
	switch key, listed := teamlist.FindKey(p.Team().MemberList.Keys(), fingerprint); {
	case f.ExitStatus != fault.NeedPerson && f.ExitStatus != fault.Refused, f.Code == wire.CodeServerRestored:
		return f
	case !listed:
		return f.WithSteps(remedy.Fix("the key " + fingerprint + " is not in the team; an administrator can grant it access with fleet team add"))
	case key.Expired(time.Now()):
		return f.WithSteps(remedy.Fix("the key expired at " + key.Limits.ValidUntil.DisplayLocal() + "; to extend it, an administrator can run").
			WithCommandLine(team.ExpiryOf(p.Team(), key).ExtendCommand(time.Now().AddDate(0, 1, 0))))
	default: // the administrator may still have the file of the first invitation
		return f.WithSteps(remedy.Fix("the team may have revoked your access; if not, an administrator can run",
			"team", "add", key.Comment, "--invite", key.Comment+"-"+time.Now().Format(time.DateOnly)+".invite"))
	}
}

package factory

import (
	"path/filepath"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/workstation/keyring"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/team"
)

// renewWithin is how much of a session must be left, so that it outlasts a command that waits for its orders.
const renewWithin = 6 * time.Hour

// token returns what the command presents to the plane.
func (f *Factory) token(p *operator.Plane, client *planeclient.Client) (secret.Text, error) {
	if f.Identity.HasToken() {
		return operator.TokenFile(f.call.File(f.Identity.TokenFile))
	}
	if p.Team() != nil {
		f.loggedIn.Do(func() { f.loginErr = f.logInAlone(p, client) })
		if f.loginErr != nil {
			return secret.Text{}, f.loginErr
		}
	}
	token, err := p.Login().Session()
	if err == nil || !p.Login().SessionSeemsOver() {
		return token, err
	}
	if wrong := fault.Of(client.WrongClock(f.call.Context())); wrong != nil { // another login would not help
		wrong.Exit = fault.NeedPerson
		return token, wrong
	}
	return token, err
}

// logInAlone renews the session of a limited key and of a job's key in FLEET_SIGN_KEY. That variable never replaces
// the login of a member, who may have set it for artifacts.
func (f *Factory) logInAlone(p *operator.Plane, client *planeclient.Client) (err error) {
	c := f.call
	named := f.Identity.variableKey
	if named != "" {
		if named, err = filepath.Abs(c.File(named)); err != nil {
			return err
		}
	}
	isJob := named != "" && (p.Login().Key() == "" || named == p.Login().KeyFile() || p.Team().List.IsFormer(p.Login().Key()))
	if !isJob && !p.Login().HasLimitedKey() {
		return nil
	}
	if named == "" || named == p.Login().KeyFile() {
		if lasts, err := sessionLasts(c, p, client); lasts || err != nil {
			return err
		}
	}
	key, done, err := keyring.Login(c, KeyVariable, named, p)
	if err != nil {
		return err
	}
	defer done()
	if err := logIn(c, p, client, key); err != nil || named == "" {
		return err
	}
	return p.Login().SetKeyFile(named)
}

// sessionLasts asks the plane, because a new role or a restore ends a session early.
func sessionLasts(c *command.Call, p *operator.Plane, client *planeclient.Client) (bool, error) {
	token, err := p.Login().Session()
	if err != nil {
		return false, nil
	}
	me, err := client.As(token).Whoami(c.Context())
	if fault.CodeOf(err) == wire.CodeLoginRequired {
		return false, nil
	}
	return me.ExpiresAt != nil && time.Until(me.ExpiresAt.Time) > renewWithin, err
}

func logIn(c *command.Call, p *operator.Plane, client *planeclient.Client, key ssh.Signer) error {
	ctx := c.Context()
	public := signerfile.Of(key.PublicKey())
	challenge, err := client.Challenge(ctx)
	if err != nil {
		return err
	}
	if keyring.NeedsTouch(key) {
		c.Notef("touch your security key to log in")
	}
	signature, err := artifact.Sign(wire.LoginMessage(challenge.Nonce, p.URL()), key, wire.NamespaceLogin)
	if err != nil {
		return err
	}
	answer, err := client.Login(ctx, wire.LoginRequest{Nonce: challenge.Nonce, URL: p.URL(), PublicKey: public.Key, Signature: string(signature)})
	if err != nil {
		return explainRefusal(fault.Of(err), p, public.Fingerprint)
	}
	if err := p.Login().Keep(ctx, p.URL(), p.RootsPEM(), public.Fingerprint, answer); err != nil {
		return err
	}
	return p.Login().KeepKey(ctx, public.Key)
}

// ExplainLimitedKey gives a refused fleet login the hint that other commands give, if the key is a limited key of the team.
// It returns the errors of other keys unchanged.
func (f *Factory) ExplainLimitedKey(url, fingerprint string, refusal error) error {
	p, err := f.open(operator.Selection{URL: url})
	if err != nil || p.Login().Key() != fingerprint || !p.Login().HasLimitedKey() {
		return refusal
	}
	return explainRefusal(fault.Of(refusal), p, fingerprint)
}

// explainRefusal adds what the team's list says about a key that the plane has refused.
func explainRefusal(f *fault.Error, p *operator.Plane, fingerprint string) error {
	switch key, listed := teamlist.FindKey(p.Team().List.Keys(), fingerprint); {
	case f.Exit != fault.NeedPerson && f.Exit != fault.Refused, f.Code == wire.CodeServerRestored:
		return f
	case !listed:
		return f.WithSteps(remedy.Fix("the key " + fingerprint + " is not in the team; an administrator gives it access with fleet team add"))
	case key.Expired(time.Now()):
		return f.WithSteps(remedy.Fix("the key's time ran out at " + key.Limits.Until.Shown() + "; to extend it, an administrator runs").WithLine(team.EndOf(p.Team(), key).ExtendCommand(time.Now().AddDate(0, 1, 0))))
	default: // the administrator may still have the file of the first invitation
		return f.WithSteps(remedy.Fix("the team may have ended your access; if not, an administrator can run", "team", "add", key.Comment, "--invite", key.Comment+"-"+time.Now().Format(time.DateOnly)+".invite"))
	}
}

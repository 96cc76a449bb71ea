package api

import (
	"encoding/json"
	"errors"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

// newUser invites a user, and returns the key with which they logged in.
func (w *world) newUser(name, role string) ssh.Signer {
	key, invitation, session := newSoftKey(w.t), secret.New("fi_").Digest(), secret.New("fs_")
	now, until := w.clock.Now(), w.clock.Now().Add(time.Hour)
	must(w.t, w.store.Invite(w.t.Context(), store.Invitation{InvitedBy: "local:init", Digest: invitation, InvitedPerson: name, Role: role, At: now, ExpiresAt: until}))
	_, err := w.store.Login(w.t.Context(), store.Login{
		Fingerprint: ssh.FingerprintSHA256(key.PublicKey()), Key: authorized(key),
		Invitation: invitation, NewSessionDigest: session.Digest(), At: now, ExpiresAt: until,
	})
	must(w.t, err)
	return key
}

func TestStatementRequiresOwnersSignature(t *testing.T) { // R26
	w := newWorld(t, machine.Policy{})
	owner, member := w.newUser("dana", wire.RoleOwner), w.newUser("mo", wire.RoleMember)
	text, err := json.Marshal(wire.MaterialStatement{
		Schema: wire.SchemaStatement, Kind: wire.MaterialURL, Version: 2,
		PlaneURLs: []string{w.api.URL}, NewURL: "https://new.example", SignedAt: wire.HashedTime{Time: w.clock.Now()},
	})

	must(t, err)
	young := newSoftKey(t)
	w.giveKey("owner", young)

	caller := &call{r: httptest.NewRequest("POST", "/", nil), principal: store.Principal{Person: "owner"}}
	for name, c := range map[string]struct {
		by              ssh.Signer
		namespace, kind string
		refusal         string
	}{
		"valid":         {owner, wire.NamespaceMaterial, wire.MaterialURL, ""},
		"member":        {member, wire.NamespaceMaterial, wire.MaterialURL, "who is not an owner"},
		"new key":       {young, wire.NamespaceMaterial, wire.MaterialURL, "added less than an hour ago"},
		"unknown key":   {newSoftKey(t), wire.NamespaceMaterial, wire.MaterialURL, "does not belong to any user"},
		"other purpose": {owner, wire.NamespaceLogin, wire.MaterialURL, "the signature is not valid"},
		"other setting": {owner, wire.NamespaceMaterial, wire.MaterialTrust, "it is for the " + wire.MaterialURL + " setting"},
	} {
		signature, err := artifact.Sign(text, c.by, c.namespace)
		must(t, err)
		_, err = w.api.verifyRotationStatement(caller, c.kind, wire.RotationRequest{Action: wire.RotationAbort, Statement: string(text), Signature: string(signature)})
		if (err == nil) != (c.refusal == "") || (err != nil && !strings.Contains(err.Error(), c.refusal)) {
			t.Errorf("%s: got %v, want the refusal %q", name, err, c.refusal)
		}
	}

	_, err = w.api.verifyRotationStatement(caller, wire.MaterialURL, wire.RotationRequest{Action: wire.RotationStart})
	if err == nil || !strings.Contains(err.Error(), "requires a signed statement") {
		t.Errorf("starting a move without a statement: got %v, want a refusal that asks for one", err)
	}
}

func TestTokenAsksOnlyWithinItsScope(t *testing.T) { // R8
	for kind, needed := range requestScopes {
		w := newWorld(t, machine.Policy{})
		for _, scope := range []string{wire.ScopeRead, wire.ScopeRotate, wire.ScopeLogs} {
			c := &call{principal: store.Principal{Kind: "token", Scopes: []string{scope}}}
			// The invalid line count stops a permitted request before it changes anything.
			if err := w.api.requestMachineAction(c, wire.AskRequest{Kind: kind, LogLines: -1}); errors.Is(err, errForbidden) == (scope == needed) {
				t.Errorf("%s with scope %s: got %v", kind, scope, err)
			}
		}
	}
}

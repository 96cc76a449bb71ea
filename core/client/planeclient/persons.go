package planeclient

import (
	"context"
	"net/url"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func personPath(name string) string { return wire.PathPersons + "/" + url.PathEscape(name) }

// Persons lists the people who are registered at the plane, and the pending invitations.
func (c *Client) Persons(ctx context.Context) (wire.Persons, error) {
	return c.request[wire.Persons](ctx, "GET", wire.PathPersons, nil)
}

// Person returns one person.
func (c *Client) Person(ctx context.Context, name string) (wire.Person, error) {
	return c.request[wire.Person](ctx, "GET", personPath(name), nil)
}

// Invite creates an invitation for a new person. The caller must be an owner of the plane.
func (c *Client) Invite(ctx context.Context, r wire.PersonRequest) (wire.PersonInvited, error) {
	return c.requestSigned[wire.PersonInvited](ctx, "POST", wire.PathPersons, r)
}

// LockPerson ends the login sessions and automation tokens of a person, and refuses new logins.
func (c *Client) LockPerson(ctx context.Context, name string) (wire.PersonChanged, error) {
	return c.requestSigned[wire.PersonChanged](ctx, "POST", personPath(name)+"/lock", struct{}{})
}

// UnlockPerson lets a locked person log in again.
func (c *Client) UnlockPerson(ctx context.Context, name string) (wire.PersonChanged, error) {
	return c.requestSigned[wire.PersonChanged](ctx, "POST", personPath(name)+"/unlock", struct{}{})
}

// UnlockAndRemoveNewKeys unlocks a person and removes the keys that were added since the given time, except those
// whose fingerprints are in `keep`.
func (c *Client) UnlockAndRemoveNewKeys(ctx context.Context, name string, since time.Time, keep []string) (wire.PersonChanged, error) {
	return c.requestSigned[wire.PersonChanged](ctx, "POST", personPath(name)+"/unlock-since",
		wire.UnlockRequest{RemoveKeysSince: wire.Time{Time: since}, KeepKeys: keep})
}

// SetRole gives a person another role.
func (c *Client) SetRole(ctx context.Context, name, role string) (wire.PersonChanged, error) {
	return c.requestSigned[wire.PersonChanged](ctx, "POST", personPath(name)+"/role", wire.RoleRequest{Role: role})
}

// SetAccess gives a person a role and keys.
func (c *Client) SetAccess(ctx context.Context, name string, r wire.AccessRequest) (wire.PersonChanged, error) {
	return c.requestSigned[wire.PersonChanged](ctx, "POST", personPath(name)+"/access", r)
}

// RemovePerson removes a person, or an invitation that nobody has used yet.
func (c *Client) RemovePerson(ctx context.Context, name string) (wire.PersonChanged, error) {
	return c.requestSigned[wire.PersonChanged](ctx, "DELETE", personPath(name), nil)
}

// AddPersonKey registers an SSH public key, in authorized_keys format, for a person.
func (c *Client) AddPersonKey(ctx context.Context, name, key string) (wire.PersonChanged, error) {
	return c.requestSigned[wire.PersonChanged](ctx, "POST", personPath(name)+"/keys", wire.KeyRequest{PublicKey: key})
}

// RemovePersonKey removes a key from a person, and ends the login sessions that were started with this
// key.
func (c *Client) RemovePersonKey(ctx context.Context, name, fingerprint string) (wire.PersonChanged, error) {
	return c.requestSigned[wire.PersonChanged](ctx, "DELETE", personPath(name)+"/keys/"+url.PathEscape(fingerprint), nil)
}

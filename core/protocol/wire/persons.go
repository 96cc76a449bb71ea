package wire

import "slices"

// PathPersons lists persons (GET) and invites one (POST).
const PathPersons = "/v1/persons"

// Schema names for the JSON documents that describe persons.
const (
	SchemaPerson        = "fleet.person/v1"
	SchemaPersons       = "fleet.persons/v1"
	SchemaPersonChanged = "fleet.person-changed/v1"
)

// The roles that a person can have. A planed that does not know RoleOperator treats such a person as a member.
const (
	RoleOwner    = "owner"    // manages all machines, persons, automation tokens and rotations of the plane
	RoleOperator = "operator" // manages all machines and sees all orders
	RoleMember   = "member"   // sees all machines and manages their own
	// RoleLimited reads states, and submits and cancels its own orders. Only an AccessRequest gives this role.
	RoleLimited = "limited"
)

// roles is sorted by rights. Each role has all rights of those before it.
var roles = []string{RoleMember, RoleOperator, RoleOwner}

// IsAssignableRole reports whether an invitation or a RoleRequest can give the role.
func IsAssignableRole(role string) bool { return slices.Contains(roles, role) }

// Outranks reports whether a role has more rights than another one. RoleLimited has the fewest.
func Outranks(role, other string) bool { return slices.Index(roles, role) > slices.Index(roles, other) }

// Person describes one person.
type Person struct {
	Schema     string      `json:"schema,omitempty"`
	Name       string      `json:"name"`                // the user's name
	Role       string      `json:"role"`                // what the user may do at the plane
	Locked     bool        `json:"locked"`              // the person cannot log in
	LockedAt   *Time       `json:"locked_at"`           // when the user was locked; null if not locked
	LockedBy   string      `json:"locked_by,omitempty"` // who locked the user
	CreatedAt  Time        `json:"created_at"`          // when the user was created
	LastLogin  *Time       `json:"last_login"`          // when the user last logged in; null if never
	Keys       []PersonKey `json:"keys"`                // the user's SSH keys
	Sessions   int         `json:"sessions"`            // open login sessions
	TokenNames []string    `json:"tokens"`              // names of the person's automation tokens; only owners see those of others
	Machines   *int        `json:"machines"`            // how many machines the person owns; null in lists
}

// PersonKey is one SSH key of a person.
type PersonKey struct {
	Fingerprint string `json:"fingerprint"`          // as ssh-keygen -l prints it
	Type        string `json:"type"`                 // such as ssh-ed25519
	AddedAt     Time   `json:"added_at"`             // when the key was added
	LastUsed    *Time  `json:"last_used"`            // when the key last logged in; null if never
	CanVouchAt  *Time  `json:"vouches_at,omitempty"` // when a new key becomes able to sign changes; absent if it need not wait
	// AddedByKeys has the fingerprints of the keys that have added this one, also indirectly.
	AddedByKeys []string `json:"added_with,omitempty"`
}

// PersonRequest is the body of POST /v1/persons: an owner invites a person.
type PersonRequest struct {
	Name               string  `json:"name"`
	Role               string  `json:"role"`
	InvitationExpiresS float64 `json:"expires_s,omitempty"` // lifetime of the invitation; 0 selects the plane's default
}

// PersonInvited answers a PersonRequest. It is the only document that contains the
// invitation's secret.
type PersonInvited struct {
	Name             string `json:"name"`
	Role             string `json:"role"`
	InvitationSecret string `json:"invitation"` // the secret to pass as LoginRequest.InvitationSecret
	ExpiresAt        Time   `json:"expires_at"`
}

// Invitation describes an unused invitation. It does not include the secret.
type Invitation struct {
	Name      string `json:"name"`       // the name of the invited user
	Role      string `json:"role"`       // the user's role, as in Person.Role
	By        string `json:"by"`         // the person who issued the invitation
	ExpiresAt Time   `json:"expires_at"` // when the invitation expires
}

// Persons answers GET /v1/persons.
type Persons struct {
	Schema      string       `json:"schema"`
	Persons     []Person     `json:"persons"`     // the plane's users
	Invitations []Invitation `json:"invitations"` // the unused invitations
}

// KeyRequest is the body of POST /v1/persons/{name}/keys.
type KeyRequest struct {
	PublicKey string `json:"public_key"` // in the format of authorized_keys
}

// RoleRequest is the body of POST /v1/persons/{name}/role.
type RoleRequest struct {
	Role string `json:"role"`
}

// AccessRequest is the body of POST /v1/persons/{name}/access. It gives a person a role and keys, and creates the person
// if necessary. With RoleLimited, the person loses all other keys, and all tokens. A locked person stays locked.
type AccessRequest struct {
	Role string      `json:"role"`
	Keys []AccessKey `json:"keys"`
}

// AccessKey is one key of an AccessRequest. Only RoleLimited can have more than PublicKey.
type AccessKey struct {
	PublicKey  string `json:"public_key"`     // in the format of authorized_keys
	ValidUntil Time   `json:"until,omitzero"` // from this time on, the plane refuses the key and its sessions
	ViewOnly   bool   `json:"view,omitempty"` // the key submits no orders
	// PublishableReleases has the names of the releases for which the key's versions count like those of an operator.
	PublishableReleases []string `json:"releases,omitempty"`
	// ReleaseMachineIDs has the IDs of the only machines on which they do. Without it, they do on all.
	ReleaseMachineIDs []string `json:"machines,omitempty"`
}

// UnlockRequest is the body of POST /v1/persons/{name}/unlock-since. The plane unlocks the person and removes
// any of their keys that were added since the given time.
type UnlockRequest struct {
	RemoveKeysSince Time     `json:"since"`
	KeepKeys        []string `json:"keep,omitempty"` // fingerprints of keys to exempt from removal
}

// Values of PersonChanged.Change.
const (
	PersonLocked     = "locked"
	PersonUnlocked   = "unlocked"
	PersonRemoved    = "removed"
	PersonRoleSet    = "role_set"
	PersonKeyAdded   = "key_added"
	PersonKeyRemoved = "key_removed"
)

// PersonChanged is the response to a request that modifies a person. The "change" field names the operation,
// and the fields after it describe the effects.
type PersonChanged struct {
	Schema             string   `json:"schema"`
	Name               string   `json:"name"`                   // the user's name
	Change             string   `json:"change"`                 // what was done
	EndedSessions      int      `json:"sessions"`               // the number of login sessions that the change ended
	RevokedTokens      []string `json:"tokens"`                 // names of the automation tokens that the change revoked
	RevokedInvitations int      `json:"invitations"`            // the number of invitations that the change made invalid
	StillOwnedMachines int      `json:"machines"`               // machines that the person still owns; set when a person is locked or removed
	RemovedKeys        []string `json:"removed_keys,omitempty"` // the fingerprints of the keys that unlocking removed

	CancelledOrders int `json:"cancelled_orders,omitempty"` // waiting orders cancelled because the person was locked or removed
	// StillSignerOn lists up to 1,000 machines that still accept orders signed with the person's keys, including
	// keys that this change removed. Only `fleet signers rm` removes a key from a machine.
	StillSignerOn     []SignerOn `json:"signer_on,omitempty"`
	MoreSignerOnCount int        `json:"more_signer_on,omitempty"` // how many machines did not fit into StillSignerOn
}

// SignerOn records that a machine accepts orders signed with one of the person's keys.
type SignerOn struct {
	Machine        string `json:"machine"` // the machine's ID
	MachineName    string `json:"name"`    // the display name of the machine
	KeyFingerprint string `json:"key"`     // the fingerprint of the key
}

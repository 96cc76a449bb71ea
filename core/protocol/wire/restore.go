package wire

import (
	"time"
)

// PathRestore lets an administrator into a restored plane (POST RestoreClaim), and opens that plane for everybody (DELETE).
const PathRestore = "/v1/restore"

// CodeServerRestored means that a restored plane or depot serves only machines, until it is brought up to date.
const CodeServerRestored = "server_restored"

// RestoredHint is the hint for CodeServerRestored.
const RestoredHint = "an administrator must get fleet.invite from whoever restored the server, and run: fleet login --invite-file fleet.invite\n" +
	"without a team, repeat the restore on the server with --replay-audit or --accept-lost-deletions"

// RestoreClaim makes a key an owner's key at a restored plane.
type RestoreClaim struct {
	InviteSecret string `json:"invite"` // the plane's secret in the invitation of the restore
	PublicKey    string `json:"public_key"`
	PersonName   string `json:"name"` // of the person, if the plane does not know the key
}

// RestoreState answers a RestoreClaim.
type RestoreState struct {
	// Restored is false if the plane is up to date. The claim has then changed nothing.
	Restored    bool    `json:"restored"`
	BackupAt    Time    `json:"backup_at,omitzero"`
	RestoreAgeS float64 `json:"age_s,omitempty"` // the time since the restore
	// RaisedToOwner is set if the claim has unlocked a person, or has raised the person's role.
	RaisedToOwner *RaisedPerson `json:"raised,omitempty"`
}

// RaisedPerson is what a person has lost in becoming an owner by a RestoreClaim.
type RaisedPerson struct {
	Name          string   `json:"name"`
	FormerRole    string   `json:"role"`           // before the claim
	RemovedKeys   []string `json:"keys,omitempty"` // fingerprints
	RevokedTokens []string `json:"tokens,omitempty"`
}

// BackupOverdueAfter lets two nightly backups fail before a person must act.
const BackupOverdueAfter = 3 * 24 * time.Hour

// BackupState describes the nightly backup of a server.
type BackupState struct {
	At      *Time `json:"at"` // of the last backup; null if none has succeeded
	Overdue bool  `json:"overdue"`
	// TakenBeforeRotation means that the plane has got another URL or root since. The backup is then overdue.
	TakenBeforeRotation bool `json:"before_rotation,omitempty"`
}

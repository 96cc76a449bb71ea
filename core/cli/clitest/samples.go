package clitest

import (
	"fmt"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// The IDs of the machines that Machines returns.
const (
	IDWeb  = "m_aaaaaaaaaaaaaaaaaaaaaaaaaa"
	IDWeb2 = "m_abbbbbbbbbbbbbbbbbbbbbbbbb"
	IDNew  = "m_cccccccccccccccccccccccccc"
)

// At parses a time in RFC 3339 format. It panics if the text is malformed.
func At(s string) *wire.Time {
	v, err := time.Parse(time.RFC3339, s)
	if err != nil {
		panic(err)
	}
	return &wire.Time{Time: v}
}

// Machines returns a ready machine, a blocked one, and one that has never checked in.
func Machines() []wire.Machine {
	return []wire.Machine{
		{ID: IDWeb, Name: "web-1", Owner: "dana", Labels: map[string]string{"env": "prod", "tier": "front"}, Presence: wire.Present,
			LastCheck: At("2026-01-02T03:04:05Z"), LastCheckAgeS: new(4.2), IntervalS: 30, Accepting: true,
			Lifecycle:  wire.MachineLifecycle{State: wire.LifecycleRunning, LastSaidState: new("running"), Since: At("2026-01-01T00:00:00Z")},
			Readiness:  wire.MachineReadiness{State: wire.Ready, Blockers: []wire.Blocker{}, At: At("2026-01-02T03:04:05Z")},
			Credential: wire.MachineCredential{Kind: "bearer", Generation: 3, IssuedAt: At("2026-01-01T00:00:00Z")},
			Agent:      wire.MachineAgent{Version: "1.4.0", OS: "linux", Arch: "amd64", Scope: "user", ServiceManager: "systemd"}},
		// The report of this machine contains control characters.
		{ID: IDWeb2, Name: "web-with-a-name-that-goes-on-and-on-for-sixty-three-characters-x", Owner: "somebody\x1b]0;owned\x07", Labels: map[string]string{},
			Presence: wire.Absent, LastCheck: At("2026-01-01T03:04:05Z"), LastCheckAgeS: new(200000.0), IntervalS: 30,
			Lifecycle: wire.MachineLifecycle{State: wire.LifecycleUnknown, LastSaidState: new("running"), Since: At("2026-01-01T00:00:00Z")},
			Readiness: wire.MachineReadiness{State: wire.Blocked, At: At("2026-01-01T03:04:05Z"), Blockers: []wire.Blocker{
				{
					Code:     "linger_disabled",
					Severity: wire.SeverityBlock,
					Detail:   "\x1b[2Jthe service ends with the login",
					Remedy:   "loginctl enable-linger",
					Since:    At("2026-01-01T00:00:00Z"),
				},
				{Code: "disk_low", Severity: wire.SeverityBlock, Detail: "1 % is free", Remedy: "", Since: At("2026-01-01T00:00:00Z")}}},
			Credential: wire.MachineCredential{Kind: "bearer", Generation: 1, NextPending: true}, CloneSuspected: true,
			Agent: wire.MachineAgent{Version: "1.3.0\u202e", OS: "linux", Arch: "arm64"}},
		{
			ID:         IDNew,
			Owner:      "dana",
			Labels:     map[string]string{},
			Presence:   wire.Never,
			Lifecycle:  wire.MachineLifecycle{State: wire.LifecycleNever},
			Readiness:  wire.MachineReadiness{State: wire.ReadinessUnknown, Blockers: []wire.Blocker{}},
			Credential: wire.MachineCredential{Kind: "bearer", Generation: 1},
		},
	}
}

// AuditChain returns a valid chain of n audit entries.
func AuditChain(n int) []wire.AuditEntry {
	var out []wire.AuditEntry
	prev := strings.Repeat("0", 64)
	for i := range n {
		e := wire.AuditEntry{Seq: uint64(i + 1), At: wire.HashedTime(*At("2026-01-02T03:04:05Z")), Actor: "person:dana", Action: "machine.rename",
			Subject: "machine:" + IDWeb, Detail: map[string]string{"to": fmt.Sprintf("web-%d", i+1), "from": "box"}, PrevHash: prev}
		e.Hash, _ = e.ComputeHash()
		out = append(out, e)
		prev = e.Hash
	}
	return out
}

// Persons returns an owner and a locked member.
func Persons() []wire.Person {
	return []wire.Person{
		{
			Name:       "dana",
			Role:       wire.RoleOwner,
			CreatedAt:  *At("2026-01-01T00:00:00Z"),
			LastLogin:  At("2026-01-02T03:00:05Z"),
			Sessions:   1,
			TokenNames: []string{},
			Keys: []wire.PersonKey{{
				Fingerprint: "SHA256:abc",
				Type:        "ssh-ed25519",
				AddedAt:     *At("2026-01-01T00:00:00Z"),
				LastUsed:    At("2026-01-02T03:00:05Z"),
			}},
		},
		{
			Name:       "mo",
			Role:       wire.RoleMember,
			CreatedAt:  *At("2026-01-01T00:00:00Z"),
			Locked:     true,
			LockedAt:   At("2026-01-02T03:00:00Z"),
			LockedBy:   "person:dana",
			TokenNames: []string{"ci"},
			Keys: []wire.PersonKey{
				{Fingerprint: "SHA256:def", Type: "sk-ssh-ed25519@openssh.com", AddedAt: *At("2026-01-01T00:00:00Z"), LastUsed: At("2026-01-01T03:00:05Z")},
				{Fingerprint: "SHA256:ghi", Type: "ssh-rsa\x1b[31m", AddedAt: *At("2026-01-02T00:00:00Z")}},
		},
	}
}

// Tokens returns a valid token and an expired one.
func Tokens() []wire.Token {
	return []wire.Token{
		{Name: "ci", Owner: "dana", Scopes: []string{"read", "rotate"}, CreatedAt: *At("2026-01-01T00:00:00Z"), ExpiresAt: *At("2026-04-01T00:00:00Z")},
		{
			Name:      "old",
			Owner:     "dana",
			Scopes:    []string{"read"},
			CreatedAt: *At("2025-01-01T00:00:00Z"),
			ExpiresAt: *At("2025-04-01T00:00:00Z"),
			LastUsed:  At("2025-03-31T00:00:00Z"),
		}}
}

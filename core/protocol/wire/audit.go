package wire

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
)

// Paths of the plane's audit log.
const (
	PathAudit     = "/v1/audit"
	PathAuditHead = "/v1/audit/head"
)

// Schemas of the audit log.
const (
	SchemaAudit         = "fleet.audit/v1"
	SchemaAuditVerified = "fleet.audit-verified/v1"
)

// ActionAuditPrune records that the plane's operator removed the oldest entries. Detail["through"] and
// Detail["hash"] hold the Seq and Hash of the last entry that was removed.
const ActionAuditPrune = "audit.prune"

// AuditEntry is one entry of the audit log, which is a hash chain.
//
// Hash is the SHA-256 of the 32 bytes that PrevHash encodes, followed by CanonicalJSON().
// The PrevHash of the first entry is AuditGenesis.
type AuditEntry struct {
	Seq      uint64            `json:"seq"`              // from 1, without gaps
	At       HashedTime        `json:"at"`               // when the action happened
	Actor    string            `json:"actor"`            // person:dana, token:ci, machine:m_…, local:init
	Action   string            `json:"action"`           // what happened
	Subject  string            `json:"subject"`          // what the action changed
	Detail   map[string]string `json:"detail,omitempty"` // more about the action; the keys depend on Action
	PrevHash string            `json:"prev"`             // the Hash of the previous entry
	Hash     string            `json:"hash"`             // the SHA-256 of the previous hash and this entry, in hex
}

// AuditGenesis is the value of AuditEntry.PrevHash in the first entry, which has no predecessor.
const AuditGenesis = "0000000000000000000000000000000000000000000000000000000000000000"

// ComputeHash computes the expected value of e.Hash. ok is false if PrevHash is not a hash.
func (e AuditEntry) ComputeHash() (hash string, ok bool) {
	prev, err := hex.DecodeString(e.PrevHash)
	if err != nil || len(prev) != sha256.Size {
		return "", false
	}
	sum := sha256.Sum256(append(prev, e.CanonicalJSON()...))
	return hex.EncodeToString(sum[:]), true
}

// CanonicalJSON returns the encoding of the entry that is used to compute its hash: JSON with "prev" and "hash"
// left empty. The result is deterministic, because encoding/json sorts map keys.
func (e AuditEntry) CanonicalJSON() []byte {
	e.PrevHash, e.Hash = "", ""
	b, err := json.Marshal(e)
	if err != nil {
		panic(err) // cannot happen: the entry contains only strings and numbers
	}
	return b
}

// Audit is the response to GET /v1/audit. It lists the matching entries by sequence number.
type Audit struct {
	Schema  string       `json:"schema"`
	Head    AuditHead    `json:"head"`    // the last entry of the whole log, even if the request did not select it
	Entries []AuditEntry `json:"entries"` // the matching entries, by sequence number
}

// AuditHead names the last entry of the audit log.
type AuditHead struct {
	Seq  uint64 `json:"seq"`  // the entry's sequence number
	Hash string `json:"hash"` // the entry's hash, in hex
}

// AuditVerifyResult is the result of `fleet audit verify`.
type AuditVerifyResult struct {
	Schema     string     `json:"schema"`
	OK         bool       `json:"ok"` // true if the hash chain is intact
	Head       AuditHead  `json:"head"`
	HeadBefore *AuditHead `json:"before"` // the Head of this workstation's previous verification; null on the first run
	// LastRemoved is the last pruned entry. It is absent unless the plane's operator has pruned the log.
	LastRemoved *AuditHead `json:"removed,omitempty"`
}

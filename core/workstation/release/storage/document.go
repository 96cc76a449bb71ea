package storage

import (
	"encoding/json"
	"errors"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/workstation/release/history"
)

var errMalformed = errors.New("its content does not match its name")

// VerifyAndParseDocument verifies and parses an object. It skips unknown fields.
func VerifyAndParseDocument[T history.Document](team teamlist.Digest, o history.Object, file teamlist.SignedFile) (s history.SignedDoc[T], err error) {
	if len(file) > depot.MaxObjectBytes {
		return s, errMalformed
	}
	signer, err := file.VerifySignature()
	if err != nil {
		return s, err
	}
	return parseDocument[T](team, o, file, signer)
}

// parseDocument is VerifyAndParseDocument for a file whose signature is verified.
func parseDocument[T history.Document](team teamlist.Digest, o history.Object, file teamlist.SignedFile, signer string) (history.SignedDoc[T], error) {
	s := history.SignedDoc[T]{Signer: signer}
	want := history.Header{Kind: history.KindPrefix + o.Kind, Team: team, Release: o.Release, Number: o.RevisionNumber}
	if json.Unmarshal(file.SignedText(), &s.Doc) != nil || s.Doc.DocHeader() != want || want.ObjectOf(file, s.Signer) != o {
		return s, errMalformed
	}
	return s, nil
}

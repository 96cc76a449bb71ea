package rotation

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
)

// This file creates the signed statements that announce a plane's new URL or root certificate.
//
// Invariant: a compromised plane cannot obtain a signature that is harmful to other planes, or that stays
// harmful after the compromise has ended. The plane supplies two parts of a statement: the version, and the
// plane URLs that the statement applies to. fleet therefore checks both before signing.

// signStatement creates a statement and signs it.
func (s *signedRotator) signStatement(ctx context.Context, r wire.MaterialRotation, value string, req *wire.RotationRequest) error {
	now := time.Now()
	st := wire.MaterialStatement{
		Schema:    wire.SchemaStatement,
		Kind:      s.material,
		Version:   r.NextVersion,
		PlaneURLs: r.PlaneURLs,
		SignedAt:  wire.HashedTime{Time: now.UTC().Truncate(time.Second)},
	}

	if s.material == wire.MaterialURL {
		st.NewURL = value
	} else {
		st.RootsPEM = value
	}

	if err := st.Check(); err != nil {
		return fmt.Errorf("cannot sign the statement: %w", err)
	}
	if err := s.checkPlaneSuppliedFields(&st, now); err != nil {
		return err
	}

	b, err := json.Marshal(st)
	if err != nil {
		return err
	}

	signature, err := s.SignStatement(b)
	if f := fault.Of(err); f != nil {
		return fault.New(f.ExitStatus, "not_signed", "the statement was not signed: %s", f.Msg).WithHint("%s", f.Hint)
	}

	req.Statement = string(b)
	req.Signature = signature
	s.signedStatement = &st
	return nil
}

// checkPlaneSuppliedFields validates the two statement fields that the plane supplied: the version and the URLs.
func (s *signedRotator) checkPlaneSuppliedFields(st *wire.MaterialStatement, now time.Time) error {
	if !slices.Contains(st.PlaneURLs, s.Plane.URL()) {
		return fault.New(fault.Refused, wire.CodeConflict, "the plane does not list %s as its URL, so no machine would accept the statement", s.Plane.URL())
	}

	if most := wire.MaxStatementVersion(now); st.Version > most {
		return fault.New(fault.Refused, wire.CodeConflict,
			"cannot sign the new URL or root: the plane requested version %d, but this workstation's clock allows at most %d", st.Version, most).
			WithHint("check this workstation's clock, and try again in a minute; if the error persists, the plane may be compromised")
	}

	known, err := s.Plane.URLs()
	if err != nil {
		return err
	}

	var unknown []string
	for _, u := range st.PlaneURLs {
		if !slices.Contains(known.Known, u) && !slices.Contains(s.request.ConfirmedPlaneURLs, u) && u != st.NewURL {
			unknown = append(unknown, u)
		}
	}

	if len(unknown) > 0 {
		return fault.New(fault.Refused, "plane_url_unknown", "the plane reports URLs that fleet does not know: %s",
			phrase.Sanitize(strings.Join(unknown, ", "))).
			WithHint("if they all belong to your plane, run %s", s.CommandConfirming(unknown))
	}

	return nil
}

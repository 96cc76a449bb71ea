package planecmd

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/cli/ask"
	"fleet.example/fleet/core/cli/view"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/wire"
)

// This file creates the signed statements that announce a plane's new URL or root certificate.
//
// Invariant: a compromised plane cannot obtain a signature that is harmful to other planes, or that stays
// harmful after the compromise has ended. The plane supplies two parts of a statement: the version, and the
// plane URLs that the statement applies to. fleet therefore checks both before signing.

func alsoFlag() command.Flag {
	return command.Strings(nil, "also", "confirm that `URL` also belongs to this plane; may be given more than once")
}

// also returns the normalized URLs from the --also flags.
func also(c *command.Call) (urls []string, err error) {
	for _, text := range c.StringSlice("also") {
		u, err := wire.PlaneURL(text)
		if err != nil {
			return nil, fault.Usagef("--also: %s", err)
		}
		urls = append(urls, u)
	}
	return urls, nil
}

// sign creates a statement and has fleet-host sign it.
func (s *SignedMover) sign(ctx context.Context, r wire.MaterialRotation, value string, req *wire.RotationRequest) error {
	now := time.Now()
	st := wire.Statement{Schema: wire.SchemaStatement, Kind: s.What, Version: r.Next, Planes: r.Planes, SignedAt: wire.HashedTime{Time: now.UTC().Truncate(time.Second)}}
	if s.What == wire.MaterialURL {
		st.URL = value
	} else {
		st.RootsPEM = value
	}
	if err := st.Check(); err != nil {
		return fmt.Errorf("cannot sign the statement: %w", err)
	}
	if err := s.checkReported(&st, now); err != nil {
		return err
	}
	b, err := json.Marshal(st)
	if err != nil {
		return err
	}
	args := []string{"sign-statement", "--plane", s.Known.URL()}
	if k := s.call.String("key"); k != "" {
		args = append(args, "--key", k)
	}
	// Raw is safe here, because fleet-host has already escaped the control characters in its standard
	// error.
	signature, exit, err := ask.RunHost(ctx, bytes.NewReader(b), s.call.Stderr.Raw(), args...)
	if err != nil {
		return err
	}
	if exit != 0 {
		return fault.New(exit, "not_signed", "the statement was not signed")
	}
	req.Statement, req.Signature = string(b), signature
	return s.Known.KeepURLs(ctx, st.URL, st.Planes...)
}

// checkReported validates the two statement fields that the plane supplied: the version and the URLs.
func (s *SignedMover) checkReported(st *wire.Statement, now time.Time) error {
	if !slices.Contains(st.Planes, s.Known.URL()) {
		return fault.New(fault.Refused, wire.CodeConflict, "the plane does not list %s as its URL, so no machine would accept the statement", s.Known.URL())
	}
	if most := wire.HighestVersion(now); st.Version > most {
		return fault.New(fault.Refused, wire.CodeConflict, "the plane asks for a statement with version %d, but the highest version that fleet can sign at this time is %d", st.Version, most).
			WithHint("check the clock of this computer, and try again in a minute; if the error persists, the plane may have been taken over")
	}
	known, err := s.Known.URLs()
	if err != nil {
		return err
	}
	more, err := also(s.call)
	if err != nil {
		return err
	}
	var unknown []string
	again := s.call.Without("") // the whole command line
	for _, u := range st.Planes {
		if !slices.Contains(known.Known, u) && !slices.Contains(more, u) && u != st.URL {
			unknown, again = append(unknown, u), append(again, "--also", u)
		}
	}
	if len(unknown) > 0 {
		return fault.New(fault.Refused, "plane_url_unknown", "the plane reports URLs that fleet does not know: %s", view.Clean(strings.Join(unknown, ", "))).
			WithHint("if they all belong to your plane, run %s", command.Quote(again...))
	}
	return nil
}

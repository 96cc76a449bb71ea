package server

import (
	"context"
	"crypto/x509"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
)

// certificatesInUse implements expirywarn.Watch.CertificatesByKind.
func (s *Server) certificatesInUse() map[string]*x509.Certificate {
	inUse := map[string]*x509.Certificate{}
	file, external := s.certs.(*fileCert)
	if external {
		inUse[wire.ExpiryCertificate] = file.current.Load().firstToExpire
	}

	if !external || s.opts.MTLSListen != "" {
		own := s.authority.Current()
		inUse[wire.ExpiryIntermediate] = own.Intermediate
		inUse[wire.ExpiryRoot] = own.Root
	}

	if s.pagesCert != nil {
		inUse[wire.ExpiryPages] = s.pagesCert.current.Load().firstToExpire
	}

	return inUse
}

// expiring returns what expires soon. It leaves the tokens out if the store does not answer.
func (s *Server) expiring(ctx context.Context) []wire.Expiry {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	soon, _ := s.expiryWatch.Expiring(ctx, machine.Requester{HasOwnerRole: true}, time.Now())
	return soon
}

// logExpiring warns of what expires soon, at the start and then once a day, until ctx ends.
func (s *Server) logExpiring(ctx context.Context) {
	for {
		for _, e := range s.expiring(ctx) {
			s.opts.Log.Warn(e.Summary())
		}
		if !sleep(ctx, 24*time.Hour) {
			return
		}
	}
}

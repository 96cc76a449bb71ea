package plane

import (
	"context"
	"encoding/json"
	"errors"
	"net/http/httptrace"
	"strings"
	"sync/atomic"
	"time"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/core/protocol/wire"
)

// claimTimeout is the timeout for claiming an order. It is generous, because the answer contains the whole
// order and the connection may be slow.
const claimTimeout = 5 * time.Minute

// OrderClient sends a machine's requests about its orders. Each request authenticates with the Credential field.
type OrderClient struct {
	*Client
	Credential credential.Credential
}

// ClaimOrder asks the plane for the next order that the machine can start.
func (o OrderClient) ClaimOrder(ctx context.Context, c wire.OrderClaim) (*wire.OrderOffer, error) {
	var offer wire.OrderOffer
	return &offer, o.send(ctx, wire.PathOrderClaim, "", c, &offer)
}

// RenewOrder tells the plane that an order is still running.
func (o OrderClient) RenewOrder(ctx context.Context, id string) (*wire.OrderLease, error) {
	var lease wire.OrderLease
	return &lease, o.send(ctx, wire.PathOrderRenew, id, nil, &lease)
}

// ReportOrder reports the state of an order.
func (o OrderClient) ReportOrder(ctx context.Context, id string, r wire.OrderReport) (*wire.OrderLease, error) {
	var lease wire.OrderLease
	return &lease, o.send(ctx, wire.PathOrderState, id, r, &lease)
}

func (o OrderClient) send(ctx context.Context, path, id string, body, into any) error {
	var b []byte
	if body != nil {
		var err error
		if b, err = json.Marshal(body); err != nil {
			return err
		}
	}

	path = strings.Replace(path, "{id}", id, 1)
	var reused atomic.Bool
	traced := httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(c httptrace.GotConnInfo) { reused.Store(c.Reused) }})
	err := o.post(traced, path, o.Credential, "", b, into)
	// A NAT may have forgotten the kept connection, and the next check-in can be an hour away.
	if errors.As(err, new(*networkError)) && reused.Load() && ctx.Err() == nil {
		return o.post(ctx, path, o.Credential, "", b, into)
	}

	return err
}

// IsPermanent reports whether the plane will never accept this request, for example because it does not
// know the order.
func (r *Refusal) IsPermanent() bool { return r.notFound || r.badRequest }

// IsOverload reports whether the plane, or a proxy in front of it, wants fewer requests.
func (r *Refusal) IsOverload() bool { return r.Code == wire.CodeBusy }

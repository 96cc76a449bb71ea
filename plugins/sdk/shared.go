package sdk

import (
	"context"
	"fmt"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	transportv1 "fleet.example/fleet/plugins/proto/fleet/transport/v1"
)

// connectionKey is the gRPC metadata with which a SharedTransport names the connection that a call concerns.
const connectionKey = "fleet-connection"

// ForConnection returns a client whose calls concern one connection of a SharedTransport. A host passes it to
// RemoteDial. If id is empty, the result is cc itself.
func ForConnection(cc grpc.ClientConnInterface, id string) grpc.ClientConnInterface {
	if id == "" {
		return cc
	}
	return connTaggingClient{cc, id}
}

type connTaggingClient struct {
	grpc.ClientConnInterface
	connectionID string
}

func (c connTaggingClient) Invoke(ctx context.Context, method string, request, response any, opts ...grpc.CallOption) error {
	ctx = metadata.AppendToOutgoingContext(ctx, connectionKey, c.connectionID)
	return c.ClientConnInterface.Invoke(ctx, method, request, response, opts...)
}

func connectionIDOf(cc grpc.ClientConnInterface) string {
	c, _ := cc.(connTaggingClient)
	return c.connectionID
}

// CallingConnection returns the ID of the connection for which a SharedTransport calls its TransportHost. It returns
// "" in the calls of other transports.
func CallingConnection(ctx context.Context) string {
	ids := metadata.ValueFromIncomingContext(ctx, connectionKey)
	if len(ids) != 1 {
		return ""
	}
	return ids[0]
}

// RemoteShares asks a transport plugin whether it is a SharedTransport. Plugins that were built with an SDK without
// this type answer with an error.
func RemoteShares(ctx context.Context, cc grpc.ClientConnInterface) (bool, error) {
	r, err := transportv1.NewTransportServiceClient(cc).Share(ctx, &transportv1.ShareRequest{})
	return r.GetShared(), ErrorFromWire(err)
}

// RemoteHangUp tells a SharedTransport that the host has closed a connection.
func RemoteHangUp(ctx context.Context, cc grpc.ClientConnInterface, id string) error {
	_, err := transportv1.NewTransportServiceClient(cc).HangUp(ctx, &transportv1.HangUpRequest{Connection: id})
	return ErrorFromWire(err)
}

func (s transportServer) Share(context.Context, *transportv1.ShareRequest) (*transportv1.ShareResponse, error) {
	_, shared := s.transport.(SharedTransport)
	return &transportv1.ShareResponse{Shared: shared}, nil
}

func (s transportServer) HangUp(_ context.Context, r *transportv1.HangUpRequest) (*transportv1.HangUpResponse, error) {
	s.openConns.hangUp(r.GetConnection())
	return &transportv1.HangUpResponse{}, nil
}

// openConnections holds the connections of a SharedTransport from Dial until HangUp.
type openConnections struct {
	mu         sync.Mutex
	cancelByID map[string]context.CancelFunc
}

// add returns a context that ends when the host hangs up. `dial` is the context of the Dial call. If the host has
// given up that call, its HangUp may have come already, so add refuses the connection.
func (o *openConnections) add(dial context.Context, id string) (context.Context, error) {
	o.mu.Lock()
	defer o.mu.Unlock()

	if err := dial.Err(); err != nil {
		return nil, err
	}
	if o.cancelByID[id] != nil {
		return nil, fmt.Errorf("%w: connection %q is already open", ErrInvalid, id)
	}
	if o.cancelByID == nil {
		o.cancelByID = map[string]context.CancelFunc{}
	}

	lifetime, cancel := context.WithCancel(context.Background())
	o.cancelByID[id] = cancel
	return lifetime, nil
}

func (o *openConnections) hangUp(id string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if cancel := o.cancelByID[id]; cancel != nil {
		cancel()
		delete(o.cancelByID, id)
	}
}

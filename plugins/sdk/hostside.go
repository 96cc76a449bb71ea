package sdk

import (
	"context"
	"crypto/rand"
	"fmt"
	"io/fs"
	"path"
	"sync"

	"google.golang.org/grpc"

	hostv1 "fleet.example/fleet/plugins/proto/fleet/host/v1"
	probev1 "fleet.example/fleet/plugins/proto/fleet/probe/v1"
	servicev1 "fleet.example/fleet/plugins/proto/fleet/service/v1"
	transportv1 "fleet.example/fleet/plugins/proto/fleet/transport/v1"
)

// The functions in this file are for the host process. Plugins do not need them.

// Machines holds the machines that a plugin can currently access. Each machine is added for the duration of one
// call to the plugin, which refers to it by a random handle.
type Machines struct {
	pluginDesc Description
	mu         sync.Mutex
	byHandle   map[string]Host
}

// NewMachines returns an empty set of machines for the plugin that d describes.
func NewMachines(d Description) *Machines {
	return &Machines{pluginDesc: d, byHandle: map[string]Host{}}
}

func (m *Machines) addWithHandle(h Host) (handle string, back func()) {
	handle = rand.Text()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.byHandle[handle] = h
	return handle, func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.byHandle, handle)
	}
}

func (m *Machines) get(handle string) (Host, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	h, ok := m.byHandle[handle]
	if !ok {
		return nil, ErrorToWire(fmt.Errorf("no such machine handle: %w", fs.ErrNotExist))
	}
	return h, nil
}

// Register adds HostService for these machines to a gRPC server.
func (m *Machines) Register(g *grpc.Server) {
	hostv1.RegisterHostServiceServer(g, hostServer{machines: m})
}

// hostServer serves a Host to a plugin. It enforces the rules that must hold for
// every plugin and every implementation of Host: absolute paths, size limits, and
// which commands a plugin can run before it is allowed to change the machine.
type hostServer struct {
	hostv1.UnimplementedHostServiceServer
	machines *Machines
}

func (s hostServer) Facts(ctx context.Context, r *hostv1.FactsRequest) (*hostv1.FactsResponse, error) {
	h, err := s.machines.get(r.GetMachine())
	if err != nil {
		return nil, err
	}
	f, err := h.Facts(ctx)
	return &hostv1.FactsResponse{Facts: factsToWire(f)}, ErrorToWire(err)
}

// checkPathAndGetHost returns the machine with this handle, or an error if the path p is not absolute.
func (m *Machines) checkPathAndGetHost(handle, p string) (Host, error) {
	if !path.IsAbs(p) {
		return nil, ErrorToWire(fmt.Errorf("%w: path %q is not absolute", ErrInvalid, p))
	}
	return m.get(handle)
}

func (s hostServer) Statfs(ctx context.Context, r *hostv1.StatfsRequest) (*hostv1.StatfsResponse, error) {
	h, err := s.machines.checkPathAndGetHost(r.GetMachine(), r.GetPath())
	if err != nil {
		return nil, err
	}

	f, err := h.Statfs(ctx, r.GetPath())
	if err != nil {
		return nil, ErrorToWire(err)
	}

	return &hostv1.StatfsResponse{
		BytesTotal: f.BytesTotal, BytesFree: f.BytesFree,
		FilesTotal: f.FilesTotal, FilesFree: f.FilesFree, ReadOnly: f.ReadOnly,
	}, nil
}

// checkCommandAllowed returns an error if the phase does not allow a command (R2).
func (m *Machines) checkCommandAllowed(f Facts, c Command) error {
	switch f.Phase {
	case PhaseChange, PhaseResident:
		return nil
	}

	switch {
	case c.AsRoot:
		return fmt.Errorf("%w: a plugin can run commands as root only when a user has requested a change to the machine", ErrDenied)
	case len(c.Stdin) > 0:
		return fmt.Errorf("%w: a plugin can send standard input to commands only when a user has requested a change to the machine", ErrDenied)
	case !m.pluginDesc.Allows(c.Argv):
		return fmt.Errorf("%w: the description of %s does not list the command %q", ErrDenied, m.pluginDesc.FileName(), c.Argv)
	}

	return nil
}

func (s hostServer) Run(ctx context.Context, r *hostv1.RunRequest) (*hostv1.RunResponse, error) {
	h, err := s.machines.get(r.GetMachine())
	if err != nil {
		return nil, err
	}

	c := Command{Argv: r.GetArgv(), AsRoot: r.GetAsRoot(), Stdin: r.GetStdin(), Limit: ClampRead(int(min(r.GetOutputLimit(), MaxRead)))}
	if len(c.Argv) == 0 || c.Argv[0] == "" || len(c.Stdin) > MaxStdin {
		return nil, ErrorToWire(fmt.Errorf("%w: the command is empty, or its standard input is too long", ErrInvalid))
	}

	f, err := h.Facts(ctx)
	if err != nil {
		return nil, ErrorToWire(err)
	}

	if err := s.machines.checkCommandAllowed(f, c); err != nil {
		return nil, ErrorToWire(err)
	}

	out, err := h.Run(ctx, c)
	if err != nil {
		return nil, ErrorToWire(err)
	}

	stdout, cut1 := truncate(out.Stdout, c.Limit)
	stderr, cut2 := truncate(out.Stderr, c.Limit)
	return &hostv1.RunResponse{
		Exit: int32(out.Exit), Stdout: stdout, Stderr: stderr, Truncated: out.Truncated || cut1 || cut2,
	}, nil
}

func truncate(b []byte, limit int) ([]byte, bool) {
	if len(b) > limit {
		return b[:limit], true
	}
	return b, false
}

func (s hostServer) ReadFile(ctx context.Context, r *hostv1.ReadFileRequest) (*hostv1.ReadFileResponse, error) {
	h, err := s.machines.checkPathAndGetHost(r.GetMachine(), r.GetPath())
	if err != nil {
		return nil, err
	}
	limit := ClampRead(int(min(r.GetLimit(), MaxRead)))
	b, more, err := h.ReadFile(ctx, r.GetPath(), limit)
	if err != nil {
		return nil, ErrorToWire(err)
	}
	b, over := truncate(b, limit)
	return &hostv1.ReadFileResponse{Content: b, Truncated: more || over}, nil
}

func (s hostServer) Stat(ctx context.Context, r *hostv1.StatRequest) (*hostv1.StatResponse, error) {
	h, err := s.machines.checkPathAndGetHost(r.GetMachine(), r.GetPath())
	if err != nil {
		return nil, err
	}

	i, err := h.Stat(ctx, r.GetPath())
	if err != nil {
		return nil, ErrorToWire(err)
	}

	t := hostv1.FileType_FILE_TYPE_UNSPECIFIED
	switch {
	case i.Mode.IsRegular():
		t = hostv1.FileType_FILE_TYPE_REGULAR
	case i.Mode.IsDir():
		t = hostv1.FileType_FILE_TYPE_DIRECTORY
	case i.Mode&fs.ModeSymlink != 0:
		t = hostv1.FileType_FILE_TYPE_SYMLINK
	}

	return &hostv1.StatResponse{
		Type: t, Mode: ModeToWire(i.Mode), Size: i.Size, Uid: i.UID, ModifiedS: i.Modified.Unix(),
	}, nil
}

func (s hostServer) Progress(ctx context.Context, r *hostv1.ProgressRequest) (*hostv1.ProgressResponse, error) {
	h, err := s.machines.get(r.GetMachine())
	if err != nil {
		return nil, err
	}
	if m := r.GetMessage(); isPrintable(m, 512) {
		h.Progress(ctx, m)
	}
	return &hostv1.ProgressResponse{}, nil
}

// Attach tells a plugin how to reach the host's services. It must be the first
// call.
func Attach(ctx context.Context, cc grpc.ClientConnInterface, brokerID uint32) error {
	_, err := hostv1.NewPluginServiceClient(cc).Attach(ctx, &hostv1.AttachRequest{BrokerId: brokerID})
	return ErrorFromWire(err)
}

// RemoteService returns the client for a service manager plugin.
func RemoteService(cc grpc.ClientConnInterface, m *Machines) ServiceManager {
	return serviceClient{servicev1.NewServiceManagerServiceClient(cc), m}
}

// RemoteProbe returns the client for a probe plugin.
func RemoteProbe(cc grpc.ClientConnInterface, m *Machines) *ProbeClient {
	return &ProbeClient{probev1.NewProbeServiceClient(cc), m}
}

// RegisterTransportHost adds TransportHostService to a gRPC server.
func RegisterTransportHost(g *grpc.Server, th TransportHost) {
	transportv1.RegisterTransportHostServiceServer(g, transportHostServer{host: th})
}

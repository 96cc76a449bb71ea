package sdk

import (
	"context"
	"errors"
	"io/fs"
	"time"

	"fleet.example/fleet/plugins/proto/fleet/host/v1"
	"fleet.example/fleet/plugins/proto/fleet/transport/v1"
)

// hostClient is the Host that a plugin gets. It forwards every call to the host
// process.
type hostClient struct {
	rpc        hostv1.HostServiceClient
	hostHandle string
}

func (h hostClient) Facts(ctx context.Context) (Facts, error) {
	r, err := h.rpc.Facts(ctx, &hostv1.FactsRequest{Machine: h.hostHandle})
	return factsFromWire(r.GetFacts()), ErrorFromWire(err)
}

func (h hostClient) Statfs(ctx context.Context, path string) (FSStat, error) {
	r, err := h.rpc.Statfs(ctx, &hostv1.StatfsRequest{Machine: h.hostHandle, Path: path})
	return FSStat{
		BytesTotal: r.GetBytesTotal(), BytesFree: r.GetBytesFree(),
		FilesTotal: r.GetFilesTotal(), FilesFree: r.GetFilesFree(), ReadOnly: r.GetReadOnly(),
	}, ErrorFromWire(err)
}

func (h hostClient) Run(ctx context.Context, c Command) (Result, error) {
	r, err := h.rpc.Run(ctx, &hostv1.RunRequest{
		Machine: h.hostHandle, Argv: c.Argv, AsRoot: c.AsRoot, Stdin: c.Stdin, OutputLimit: uint32(ClampRead(c.Limit)),
	})
	return Result{Exit: int(r.GetExit()), Stdout: r.GetStdout(), Stderr: r.GetStderr(), Truncated: r.GetTruncated()}, ErrorFromWire(err)
}

func (h hostClient) ReadFile(ctx context.Context, path string, limit int) ([]byte, bool, error) {
	r, err := h.rpc.ReadFile(ctx, &hostv1.ReadFileRequest{Machine: h.hostHandle, Path: path, Limit: uint32(ClampRead(limit))})
	return r.GetContent(), r.GetTruncated(), ErrorFromWire(err)
}

func (h hostClient) Stat(ctx context.Context, path string) (FileInfo, error) {
	r, err := h.rpc.Stat(ctx, &hostv1.StatRequest{Machine: h.hostHandle, Path: path})
	if err != nil {
		return FileInfo{}, ErrorFromWire(err)
	}

	mode := modeFromWire(r.GetMode())
	switch r.GetType() {
	case hostv1.FileType_FILE_TYPE_REGULAR:
	case hostv1.FileType_FILE_TYPE_DIRECTORY:
		mode |= fs.ModeDir
	case hostv1.FileType_FILE_TYPE_SYMLINK:
		mode |= fs.ModeSymlink
	default:
		mode |= fs.ModeIrregular
	}

	return FileInfo{Mode: mode, Size: r.GetSize(), UID: r.GetUid(), Modified: time.Unix(r.GetModifiedS(), 0).UTC()}, nil
}

func (h hostClient) Progress(ctx context.Context, message string) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_, _ = h.rpc.Progress(ctx, &hostv1.ProgressRequest{Machine: h.hostHandle, Message: message}) // a lost progress message does no harm
}

// transportHostClient is the TransportHost that a plugin gets.
type transportHostClient struct {
	rpc transportv1.TransportHostServiceClient
}

func (h transportHostClient) Resolve(ctx context.Context, alias string) (Resolved, error) {
	r, err := h.rpc.Resolve(ctx, &transportv1.ResolveRequest{Alias: alias})
	return Resolved{Hop: hopFromWire(r.GetHop()), Jumps: hopsFromWire(r.GetJumps()), ProxyCommand: r.GetProxyCommand()}, ErrorFromWire(err)
}

func (h transportHostClient) HostKeyAlgorithms(ctx context.Context, hop string) ([]string, error) {
	r, err := h.rpc.HostKeyAlgorithms(ctx, &transportv1.HostKeyAlgorithmsRequest{Hop: hop})
	return r.GetAlgorithms(), ErrorFromWire(err)
}

func (h transportHostClient) VerifyHostKey(ctx context.Context, hop string, key []byte, remote string) error {
	r, err := h.rpc.VerifyHostKey(ctx, &transportv1.VerifyHostKeyRequest{Hop: hop, Key: key, Remote: remote})
	switch {
	case err != nil:
		return ErrorFromWire(err)
	case !r.GetAccepted():
		if reason := r.GetReason(); reason != "" {
			return errors.New(reason)
		}
		return errors.New("the host key was refused")
	}
	return nil
}

func (h transportHostClient) AgentSocket(ctx context.Context, hop string) (string, error) {
	r, err := h.rpc.AgentSocket(ctx, &transportv1.AgentSocketRequest{Hop: hop})
	return r.GetPath(), ErrorFromWire(err)
}

func (h transportHostClient) Progress(ctx context.Context, message string) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_, _ = h.rpc.Progress(ctx, &transportv1.ProgressRequest{Message: message})
}

// outputTimeout is the time limit for passing one piece of output to the host. It allows for a busy workstation,
// because a lost piece can be a login URL that the connection waits for.
const outputTimeout = 10 * time.Second

func (h transportHostClient) Output(ctx context.Context, data []byte) {
	for len(data) > 0 {
		n := min(len(data), maxOutput)
		callCtx, cancel := context.WithTimeout(ctx, outputTimeout)
		_, _ = h.rpc.Output(callCtx, &transportv1.OutputRequest{Data: data[:n]})
		cancel()
		data = data[n:]
	}
}

// lostTimeout is the time limit for telling the host that a connection was lost. It is short, because the plugin
// waits for the report to be delivered before it closes its end of the lost connection.
const lostTimeout = time.Second

func (h transportHostClient) Lost(ctx context.Context, hop, reason string) {
	ctx, cancel := context.WithTimeout(ctx, lostTimeout)
	defer cancel()
	_, _ = h.rpc.Lost(ctx, &transportv1.LostRequest{Hop: hop, Reason: reason})
}

package sdk

import (
	"context"
	"net"
	"time"
)

// Transport opens connections to SSH servers. It does not speak SSH to the target, and the
// connection that it returns must deliver every byte from the server, including the greeting. A transport gets none of
// the user's environment, so use ssh's ProxyCommand to wrap a command that needs it.
//
// If a Transport implements io.Closer, the SDK calls Close when the host stops the plugin.
type Transport interface {
	// Dial connects to the target. The SDK takes over the returned connection and passes it to the host. It
	// passes a TCP or UNIX connection as a file descriptor, so that no data goes through the plugin. For other
	// connections, the SDK relays the data. When the host has received a file descriptor, it stops the plugin,
	// unless Dial wrapped the connection in sdk.Needed.
	//
	// The text of a *net.OpError is shown to the person unchanged.
	Dial(ctx context.Context, th TransportHost, t Target) (net.Conn, error)
}

// SharedTransport is a Transport of which one process serves all connections of the host. The host starts a process
// for each connection of any other Transport.
//
// Dial is called concurrently, and each call gets a TransportHost of its own. The process keeps running when a
// connection ends. The SDK closes a connection that it relays. The transport must free everything else that it holds
// for a connection when Target.HungUp is closed.
type SharedTransport interface {
	Transport
	// ServesManyConnections only marks the type. The SDK never calls it.
	ServesManyConnections()
}

// Hop is an SSH server: the target or a jump host.
type Hop struct {
	ID   string // identifies the hop in the methods of TransportHost
	Host string // host name or IP address, without brackets
	Port int
	User string
	// The algorithms to offer to the hop, in order of preference, named as in OpenSSH. If a list is nil, the
	// plugin offers all algorithms that it supports except the weak ones.
	KeyExchanges, Ciphers, MACs []string
	// ConnectTimeout limits the time for connecting and completing the key exchange. It is 0 if no timeout is
	// configured.
	ConnectTimeout time.Duration
	// Login is equal for jump hosts that can share one login. Before a transport uses the login for a further
	// connection, that connection's TransportHost must accept the login's host key. An empty Login must not be shared.
	Login string
}

// Target says where and how to connect. Proxy and the fields below it apply only to the first hop, which is the
// target itself if there are no jump hosts.
type Target struct {
	Destination    string        // the destination as the person wrote it
	Hop            Hop           // the SSH server to connect to
	Jumps          []Hop         // the jump hosts, starting with the one to connect to first
	Proxy          Proxy         // the program that makes the connection, if any
	AddressFamily  string        // any, inet or inet6, as in ssh_config(5)
	BindAddress    string        // the local address to connect from; empty means any
	ConnectTimeout time.Duration // 0 means that only the context's deadline applies
	// Options has the options that the person chose for this connection. Each key is in Description.Options. fleet
	// stores and shows the values, so an option names the file of a secret, and never contains the secret.
	Options map[string]string
	// HungUp is closed when the host has closed the connection. It is nil if the process serves only this connection.
	HungUp <-chan struct{}
}

// Proxy is a program that connects to an SSH server, as ProxyCommand in
// ssh_config(5) does. Its standard input and output are the connection.
type Proxy struct {
	Command string // command line for a shell, with all tokens expanded; empty if there is no ProxyCommand
	// Environ and Dir are the person's environment variables and working directory. Run the program with these
	// values, not with the plugin's own.
	Environ []string
	Dir     string
	// PassesDescriptor means that the program passes a connected file descriptor on
	// its standard output and exits (ProxyUseFdpass).
	PassesDescriptor bool
}

// The Needed type marks a connection that works only while the plugin runs. The SDK passes the connection to the
// host as a file descriptor, and the host keeps the plugin running until the connection is closed.
type Needed struct{ *net.UnixConn }

// TransportHost contains the calls that a transport can make to the host, for example to
// verify a host key or to sign a login. Private keys, trust decisions and credentials stay in
// the host process.
type TransportHost interface {
	// Resolve returns the SSH client configuration of a host alias.
	Resolve(ctx context.Context, alias string) (Resolved, error)
	// HostKeyAlgorithms returns the host key algorithms to offer to a hop, in
	// order. An empty list means that no host key is pinned, and the transport can
	// offer any algorithm.
	HostKeyAlgorithms(ctx context.Context, hop string) ([]string, error)
	// VerifyHostKey returns nil if a person has confirmed this host key for the hop. The
	// key is in SSH wire format. If VerifyHostKey returns an error, the transport must
	// not log in to the hop.
	VerifyHostKey(ctx context.Context, hop string, key []byte, remote string) error
	// AgentSocket returns the path of a UNIX socket with an ssh-agent for the hop. The ssh-agent signs only
	// requests to log in to that hop as Hop.User. An empty path means that there is no ssh-agent.
	AgentSocket(ctx context.Context, hop string) (string, error)
	// Progress shows the person one line of text. The host is allowed to ignore it.
	Progress(ctx context.Context, message string)
	// Output shows the person what a helper program, such as a ProxyCommand, wrote to its standard error. The
	// host is allowed to ignore the call.
	Output(ctx context.Context, data []byte)
	// Lost reports at which hop an open connection was lost, and why. The plugin
	// calls it before it closes the connection.
	Lost(ctx context.Context, hop, reason string)
}

// Resolved is the result of TransportHost.Resolve.
type Resolved struct {
	Hop          Hop    // the SSH server
	Jumps        []Hop  // its jump hosts, starting with the one to connect to first
	ProxyCommand string // its ProxyCommand with all tokens expanded; empty if there is none
}

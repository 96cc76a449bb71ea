package byname

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"time"
)

const (
	// LookupTimeout limits a lookup, unless the timeout for connecting is longer. It leaves time for two name servers that do not respond.
	LookupTimeout = 18 * time.Second
	// slowLookup is how long the first source runs alone.
	slowLookup = 2 * time.Second

	maxAnswers      = 3 // Go, getent, and Go for IPv4 alone
	maxGetentOutput = 64 << 10
)

// resolver holds the sources of addresses. A family is ip, ip4 or ip6.
type resolver struct {
	builtin func(ctx context.Context, family, host string) ([]netip.Addr, error)
	getent  func(ctx context.Context, host string) (output string)
}

func systemResolver() resolver {
	return resolver{builtin: net.DefaultResolver.LookupNetIP, getent: runGetent}
}

// LookupHost is like net.Resolver.LookupHost, for a client that must try each address itself.
func LookupHost(ctx context.Context, host string) (all []string, err error) {
	if _, err := netip.ParseAddr(host); err == nil {
		return []string{host}, nil
	}

	err = systemResolver().lookup(ctx, "ip", host, LookupTimeout, func(addrs []netip.Addr) {
		for _, ip := range addrs {
			all = append(all, ip.String())
		}
	})
	return all, err
}

// answer is the result of asking one source.
type answer struct {
	addrs   []netip.Addr
	err     error // only Go's full lookup gives a reason
	partial bool  // the name may have further addresses
}

// lookup passes each address to found once, as soon as it is known. It returns an error if there is none.
func (r resolver) lookup(ctx context.Context, family, host string, limit time.Duration, found func([]netip.Addr)) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	askGo := func() answer {
		addrs, err := r.builtin(ctx, family, host)
		return answer{addrs: addrs, err: err}
	}
	askGoForIPv4 := func() answer {
		addrs, _ := r.builtin(ctx, "ip4", host)
		return answer{addrs: addrs, partial: true}
	}
	askGetent := func() answer { return answer{addrs: parseGetent(r.getent(ctx, host), family)} }

	first, second := askGo, askGetent
	if isMulticast(host) { // some routers answer for .local with an address of their own choice
		first, second = second, first
	}

	answers, running := make(chan answer, maxAnswers), 0
	start := func(ask func() answer) {
		if ask != nil {
			running++
			go func() { answers <- ask() }()
		}
	}

	var known []netip.Addr
	var reason error
	slow := time.After(slowLookup)
	for start(first); running > 0 && ctx.Err() == nil; {
		select {
		case <-ctx.Done():
			continue
		case <-slow:
			if family == "ip" && reason == nil { // some routers drop the queries for IPv6 addresses
				start(askGoForIPv4)
			}
		case a := <-answers:
			running--
			if reason == nil {
				reason = a.err
			}
			before := len(known)
			known = appendNew(known, a.addrs...)
			found(known[before:])
			if len(a.addrs) > 0 && !a.partial {
				return nil
			}
		}

		start(second)
		second = nil
	}

	switch {
	case len(known) > 0:
		return nil
	case errors.Is(ctx.Err(), context.Canceled):
		return ctx.Err()
	}
	return cmp.Or[error](reason, &net.DNSError{UnwrapErr: ctx.Err(), Err: "i/o timeout", Name: host, IsTimeout: true})
}

// isMulticast reports whether host is a name of mDNS, such as pi.local. Like nss-mdns, it leaves longer names to DNS.
func isMulticast(host string) bool {
	_, domain, _ := strings.Cut(strings.TrimSuffix(host, "."), ".")
	return strings.EqualFold(domain, "local")
}

func appendNew(known []netip.Addr, addrs ...netip.Addr) []netip.Addr {
	for _, ip := range addrs {
		if !slices.Contains(known, ip.Unmap()) {
			known = append(known, ip.Unmap())
		}
	}
	return known
}

// runGetent returns no error, because getent gives no reason, and not every system has it.
func runGetent(ctx context.Context, host string) string {
	// getent would read the first as an option, and the second as a short form of an address: 10.1 as 10.0.0.1.
	if strings.HasPrefix(host, "-") || strings.Trim(host, "0123456789.") == "" {
		return ""
	}

	cmd := exec.CommandContext(ctx, "getent", "ahosts", host) // a WaitDelay would lose answers on a busy computer
	stdout, err := cmd.StdoutPipe()
	if err != nil || cmd.Start() != nil {
		return ""
	}
	defer cmd.Wait()
	defer stdout.Close()

	stop := context.AfterFunc(ctx, func() { stdout.Close() }) // a wrapper's child can outlive the wrapper
	defer stop()
	output, _ := io.ReadAll(io.LimitReader(stdout, maxGetentOutput))
	return string(output)
}

// parseGetent returns the address at the start of each line. A line that is cut short has no second field.
func parseGetent(output, family string) (addrs []netip.Addr) {
	for line := range strings.Lines(output) {
		fields := strings.Fields(line)
		if len(fields) < 2 {
			continue
		}
		ip, err := netip.ParseAddr(fields[0])
		if err != nil {
			continue
		}
		if family == "ip" || ip.Unmap().Is4() == (family == "ip4") {
			addrs = appendNew(addrs, ip)
		}
	}
	return addrs
}

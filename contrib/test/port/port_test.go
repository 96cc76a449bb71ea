package port

import (
	"context"
	"net"
	"testing"
)

func TestReservedPortsDiffer(t *testing.T) {
	seen := map[string]bool{}
	for range 200 {
		addr, err := Reserve()
		if err != nil {
			t.Fatal(err)
		}
		if seen[addr] {
			t.Fatalf("%s was reserved twice", addr)
		}

		seen[addr] = true
		if c, err := net.Dial("tcp", addr); err == nil {
			c.Close()
			t.Errorf("something listens at %s", addr)
		}
	}
}

func TestAwaitWaitsForListener(t *testing.T) {
	addr, err := Reserve()
	if err != nil {
		t.Fatal(err)
	}

	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if err := Await(ended, addr); err == nil {
		t.Fatal("want an error, because nothing listens")
	}

	done := make(chan error, 1)
	go func() { done <- Await(t.Context(), addr) }()
	l, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	if err := <-done; err != nil {
		t.Error(err)
	}
}

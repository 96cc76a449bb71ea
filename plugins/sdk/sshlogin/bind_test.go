package sshlogin

import (
	"bytes"
	"testing"
)

// exchange is a banner, an identification, a group, a reply and NEWKEYS, each packet with one byte of padding.
const exchange = "hello\r\nSSH-2.0-x\r\n" +
	"\x00\x00\x00\x0d\x01\x1f\x00\x00\x00\x01p\x00\x00\x00\x01g." +
	"\x00\x00\x00\x12\x01\x21\x00\x00\x00\x01K\x00\x00\x00\x01f\x00\x00\x00\x01S." +
	"\x00\x00\x00\x03\x01\x15."

func TestSignatureIsFoundInKeyExchange(t *testing.T) {
	var k keyExchangeSniffer
	k.observe([]byte(exchange + "encrypted"))
	if string(k.hostKey) != "K" || string(k.signature) != "S" || !k.done || k.unparsed != nil {
		t.Errorf("key exchange: got %+v, want it complete, with host key K and signature S", k)
	}
}

func FuzzKeyExchange(f *testing.F) {
	f.Add([]byte(exchange))
	f.Add([]byte("SSH-2.0-x\n\x00\x00\x00\x02\xff\x1f"))
	f.Fuzz(func(t *testing.T, stream []byte) {
		stream = stream[:min(len(stream), maxUnparsed)]
		var atOnce, bytewise keyExchangeSniffer
		atOnce.observe(stream)
		for i := range stream {
			bytewise.observe(stream[i : i+1])
		}
		if !bytes.Equal(atOnce.signature, bytewise.signature) {
			t.Errorf("at once %q, bytewise %q", atOnce.signature, bytewise.signature)
		}
	})
}

package native

// #include <ticketing.h>
import "C"

import (
	"os"
	"runtime"
	"time"
	"unsafe"
)

// Config mirrors ticketing_broker_options. Its strings, except Secret, must not contain NUL.
type Config struct {
	Addresses, Secret      string
	FromEnv                bool // instead of Addresses
	TLS                    bool
	CAFile, ServerName     string
	CAPEM                  []byte
	SkipVerify             bool
	ExpectDomain           *[16]byte
	MaxPending             int
	OnlyConfigured         bool
	ClientName, SecretFile *string
	CertFile, KeyFile      *string
	DrainTimeout           *time.Duration
}

// Open starts a client.
func Open(config *Config) (Broker, *Failure) {
	var pinner runtime.Pinner
	defer pinner.Unpin()
	text := func(s string) *C.char {
		pointer, _ := pinString(&pinner, s+"\x00")
		return pointer
	}
	bytes := func(s string) (*C.uint8_t, C.size_t) {
		pointer, length := pinString(&pinner, s)
		return (*C.uint8_t)(unsafe.Pointer(pointer)), length
	}
	addresses := text(config.Addresses)
	options := C.ticketing_broker_options{
		size:                               C.sizeof_ticketing_broker_options,
		abi_version:                        C.TICKETING_ABI_VERSION,
		addresses:                          pin(&pinner, &addresses),
		address_count:                      1,
		tls:                                flag(config.TLS),
		dangerously_accept_any_certificate: flag(config.SkipVerify),
		max_pending:                        C.size_t(config.MaxPending),
		only_configured:                    flag(config.OnlyConfigured),
	}
	if config.FromEnv {
		var entries []*C.char
		for _, entry := range os.Environ() {
			entries = append(entries, text(entry))
		}
		entries = append(entries, nil)
		options.from_env, options.environment, options.address_count = 1, pin(&pinner, &entries[0]), 0
	}
	options.secret, options.secret_len = bytes(config.Secret)
	if config.SecretFile != nil {
		options.secret_file = text(*config.SecretFile)
	}
	if config.CertFile != nil {
		options.cert_file, options.key_file = text(*config.CertFile), text(*config.KeyFile)
	}
	if config.CAFile != "" {
		options.ca_file = text(config.CAFile)
	}
	if config.CAPEM != nil {
		options.ca_pem, options.ca_pem_len = bytes(string(config.CAPEM))
	}
	if config.ServerName != "" {
		options.server_name = text(config.ServerName)
	}
	if config.ExpectDomain != nil {
		options.has_expect_domain, options.expect_domain = 1, *(*[16]C.uint8_t)(unsafe.Pointer(config.ExpectDomain))
	}
	if config.ClientName != nil {
		options.client_name = text(*config.ClientName)
	}
	if config.DrainTimeout != nil {
		options.has_drain_timeout, options.drain_timeout = 1, C.double(config.DrainTimeout.Seconds())
	}
	event := execute(&C.ticketing_request{
		size:           C.sizeof_ticketing_request,
		operation:      C.TICKETING_OP_OPEN,
		broker_options: pin(&pinner, &options),
	})
	return Broker(event.broker.id), decode(&event).Failure
}

func (b Broker) c() C.ticketing_broker { return C.ticketing_broker{id: C.uint64_t(b)} }

// Free closes the client, and blocks until all its calls have completed.
func (b Broker) Free() { C.ticketing_broker_free(b.c()) }

// Connections returns the status of each connection as JSON, or nil if the client was freed.
func (b Broker) Connections() []byte {
	defer leave(enter())
	for length := C.size_t(2048); ; {
		buffer := make([]byte, length+1)
		switch C.ticketing_connections(b.c(), (*C.char)(unsafe.Pointer(&buffer[0])), length+1, &length) {
		case C.TICKETING_OK:
			return buffer[:length]
		case C.TICKETING_BUFFER_TOO_SMALL:
		default:
			return nil
		}
	}
}

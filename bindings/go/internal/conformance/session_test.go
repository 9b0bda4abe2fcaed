package conformance

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"math"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
)

// call is a line from the scripted server. See tests/sdk/conformance/README.md.
type call struct {
	ID, Of                         int
	Call, Broker, Name, Key, Grant string
	Token, Secret, Value, Text     string
	Addresses, Keys                []string
	Block, Shared, Resolve         bool
	Hold, Try, Unscoped            bool
	Keep                           duration
	DrainTimeout                   duration `json:"drain_timeout"`
	Limit                          *int
	Wait, Lease, Timeout, Deadline duration
	MinRemaining                   duration `json:"min_remaining"`
	HoldAtLeast                    duration `json:"hold_at_least"`
	UpTo                           duration `json:"up_to"`
	LossOnly                       bool     `json:"loss_only"`
	KeyHex                         string   `json:"key_hex"`
	ExpectDomain                   *string  `json:"expect_domain"`
	MaxPending                     *int     `json:"max_pending"`
	OnlyConfigured                 bool     `json:"only_configured"`
	ClientName                     *string  `json:"client_name"`
	TLS                            *struct {
		CAFile     string  `json:"ca_file"`
		CAPEM      *string `json:"ca_pem"`
		ServerName string  `json:"server_name"`
		CertFile   string  `json:"cert_file"`
		KeyFile    string  `json:"key_file"`
		Verify     *bool
	}
}

type duration struct {
	time.Duration
	isSet, inexpressible bool
}

func (d *duration) UnmarshalText(text []byte) error {
	seconds, err := strconv.ParseFloat(string(text), 64)
	nanoseconds := math.Round(seconds * 1e9)
	*d = duration{time.Duration(nanoseconds), true, !(math.Abs(nanoseconds) < math.MaxInt64)}
	return err
}

// held is a *Ticket or a *Tickets.
type held interface {
	Context() context.Context
	Enter() error
	Exit() error
	LossContext() context.Context
	Keep(time.Duration) error
	Release() error
	Remaining() time.Duration
	Renew(context.Context, time.Duration) error
}

// state is what one call leaves for later calls. Its fields are set before the outcome that they belong to is sent.
type state struct {
	sync.Mutex
	cancel  func()
	waiter  *ticketing.Waiter
	held    held
	err     *ticketing.Error
	exit    func() error
	fail    func() error
	failed  *atomic.Bool // whether the block has returned an error
	watch   *watch
	elector *ticketing.Elector
	terms   chan term
	endTerm func()
}

// term is a run of an elector's function.
type term struct {
	ticket *ticketing.Ticket
	end    func()
}

// watch advances a Watch by one result for each `next` call. Its context is that of the current call.
type watch struct {
	context.Context
	pull func() (*ticketing.Leader, error, bool)
}

func newWatch(broker *ticketing.Broker, name string) *watch {
	w := new(watch)
	// The sequence is never stopped, because a `next` may still be running when the session ends.
	w.pull, _ = iter.Pull2(broker.Watch(w, name))
	return w
}

func (w *watch) next(ctx context.Context) (*ticketing.Leader, error) {
	w.Context = ctx
	leader, err, _ := w.pull()
	return leader, err
}

// session holds the objects of one case. Only the goroutine that reads the calls uses its maps.
type session struct {
	ctx     context.Context
	cancel  func()
	brokers map[string]*ticketing.Broker
	states  map[int]*state
	started time.Time
}

func newSession() *session {
	ctx, cancel := context.WithCancel(context.Background())
	return &session{ctx, cancel, map[string]*ticketing.Broker{}, map[int]*state{}, time.Now()}
}

func (s *session) close() {
	s.cancel()
	for _, broker := range s.brokers {
		broker.Close()
	}
}

// waitingContext reports when a call first waits on it, which is after the call was submitted.
type waitingContext struct {
	context.Context
	waiting func()
}

func (c waitingContext) Done() <-chan struct{} {
	c.waiting()
	return c.Context.Done()
}

// start runs a call in its own goroutine. It returns once the call is submitted, so that calls start in order.
func (s *session) start(c call, reply func(outcome)) {
	for _, d := range []duration{c.Wait, c.Lease, c.Timeout, c.Deadline, c.MinRemaining, c.HoldAtLeast, c.UpTo, c.Keep, c.DrainTimeout} {
		if d.inexpressible {
			reply(outcome{"kind": "inexpressible"})
			return
		}
	}
	if c.Call == "broker" {
		reply(result("done", s.connect(c)))
		return
	}
	if c.Call == "logged" {
		go func() { reply(result("done", waitForLog(s.ctx, c.Text, s.started))) }()
		return
	}
	if bytes, _ := hex.DecodeString(c.KeyHex); c.KeyHex != "" {
		c.Key = string(bytes)
	}
	ctx, cancel := context.WithCancel(s.ctx)
	s.states[c.ID] = &state{cancel: cancel, failed: new(atomic.Bool)}
	started := make(chan struct{})
	t := task{c, waitingContext{ctx, sync.OnceFunc(func() { close(started) })}, s.ctx, s.brokers[c.Broker], s.states[c.ID]}
	var of state
	if earlier := s.states[c.Of]; earlier != nil {
		earlier.Lock()
		of.cancel, of.waiter, of.held, of.err, of.exit = earlier.cancel, earlier.waiter, earlier.held, earlier.err, earlier.exit
		of.watch, of.elector, of.terms, of.endTerm = earlier.watch, earlier.elector, earlier.terms, earlier.endTerm
		of.fail, of.failed = earlier.fail, earlier.failed
		earlier.Unlock()
	}
	go func() {
		defer t.ctx.waiting()
		reply(t.run(&of))
	}()
	<-started
}

func (s *session) connect(c call) error {
	options := []ticketing.Option{ticketing.WithSecret(c.Secret)}
	if c.TLS != nil {
		config := ticketing.TLSConfig{CAFile: c.TLS.CAFile, ServerName: c.TLS.ServerName}
		config.InsecureSkipVerify = c.TLS.Verify != nil && !*c.TLS.Verify
		if c.TLS.CAPEM != nil {
			config.CAPEM = []byte(*c.TLS.CAPEM)
		}
		options = append(options, ticketing.WithTLS(config))
		if c.TLS.CertFile != "" {
			options = append(options, ticketing.WithClientCertificate(c.TLS.CertFile, c.TLS.KeyFile))
		}
	}
	if c.ExpectDomain != nil {
		options = append(options, ticketing.WithExpectDomain(*c.ExpectDomain))
	}
	if c.MaxPending != nil {
		options = append(options, ticketing.WithMaxPending(*c.MaxPending))
	}
	if c.OnlyConfigured {
		options = append(options, ticketing.WithOnlyConfigured())
	}
	if c.ClientName != nil {
		options = append(options, ticketing.WithClientName(*c.ClientName))
	}
	if c.DrainTimeout.isSet {
		options = append(options, ticketing.WithDrainTimeout(c.DrainTimeout.Duration))
	}
	broker, err := ticketing.Connect(strings.Join(c.Addresses, ","), options...)
	if err == nil {
		s.brokers[c.Broker] = broker
	}
	return err
}

// task is a running call.
type task struct {
	call
	ctx     waitingContext
	session context.Context
	broker  *ticketing.Broker
	state   *state
}

func (t task) run(of *state) outcome {
	switch t.Call {
	case "release", "release_token", "exit", "fail", "lost", "close", "term":
		// These block without a context.
		t.ctx.waiting()
	}
	switch t.Call {
	case "wait_ready":
		return result("ready", t.broker.WaitReady(t.ctx, t.Timeout.Duration))
	case "acquire", "try_acquire", "acquire_all":
		return t.store(t.acquire())
	case "campaign":
		return t.store(t.enter(t.campaignOptions()))
	case "elector":
		return result("done", t.startElector())
	case "term":
		term := <-of.terms
		t.state.endTerm = term.end
		return t.store(term.ticket, nil)
	case "stop":
		return result("done", of.elector.Stop(t.ctx))
	case "status":
		return status(t.broker.Status(t.ctx, t.Key))
	case "leader":
		return leader(t.broker.Leader(t.ctx, t.Key))
	case "watch":
		t.state.watch = newWatch(t.broker, t.Key)
		return outcome{"kind": "done"}
	case "next":
		return leader(of.watch.next(t.ctx))
	case "adopt":
		return t.store(t.adopt())
	case "verify":
		return t.store(of.err.Verify(t.ctx, t.Timeout.Duration))
	case "cancel":
		of.cancel()
		return outcome{"kind": "done"}
	case "place":
		return position(of.waiter.Position(t.ctx))
	case "set_limit":
		return position(of.waiter.SetLimit(t.ctx, *t.Limit))
	case "release":
		return result("released", of.held.Release())
	case "release_token":
		token, _ := strconv.ParseUint(t.Token, 10, 64)
		return result("released", t.broker.Release(t.Key, token))
	case "exit":
		if of.endTerm != nil {
			of.endTerm()
			return outcome{"kind": "done"}
		}
		return result("released", of.exit())
	case "fail":
		return result("released", of.fail())
	case "drop":
		// Go has no implicit release, so this is a release whose result is not awaited.
		if of.held != nil {
			go of.held.Release()
		}
		return outcome{"kind": "done"}
	case "detach":
		return detach(of.held)
	case "remaining":
		return outcome{"kind": "remaining", "remaining_ms": milliseconds(of.held.Remaining())}
	case "renew":
		return result("renewed", of.held.Renew(t.ctx, t.Lease.Duration))
	case "keep":
		return result("done", of.held.Keep(t.UpTo.Duration))
	case "lost":
		signal := of.held.Context
		if t.LossOnly {
			signal = of.held.LossContext
		}
		<-signal().Done()
		if loss, ok := errors.AsType[*ticketing.Error](context.Cause(signal())); ok {
			return outcome{"kind": "lost", "reason": loss.LossReason}
		}
		if of.failed.Load() {
			// A context has the same cause for the stop request of a failed block and for a release.
			return outcome{"kind": "lost", "reason": "closed"}
		}
		return outcome{"kind": "ended"}
	case "connections":
		return connections(t.broker)
	case "close":
		return result("done", t.broker.Close())
	case "key_for":
		return outcome{"kind": "key", "key": ticketing.KeyFor(t.Name)}
	}
	panic("unknown call: " + t.Call)
}

func (t task) acquire() (held, error) {
	options := []ticketing.AcquireOption{
		ticketing.Wait(t.Wait.Duration),
		ticketing.Lease(t.Lease.Duration),
		ticketing.MinRemaining(t.MinRemaining.Duration),
		ticketing.HoldAtLeast(t.HoldAtLeast.Duration),
	}
	if t.Hold {
		options = t.holdOptions()
	}
	if t.Limit != nil {
		options = append(options, ticketing.Limit(*t.Limit))
	}
	if t.Resolve {
		options = append(options, ticketing.Resolve())
	}
	if t.Deadline.isSet {
		options = append(options, ticketing.Deadline(t.Deadline.Duration))
	}
	if t.Shared {
		options = append(options, ticketing.Shared())
	}
	switch {
	case t.Unscoped:
		return t.enterTicket(append(options, ticketing.AsHold()))
	case t.Hold:
		return t.enter(options)
	case t.Block:
		return t.enterTicket(options)
	case t.Call == "acquire_all":
		return t.broker.AcquireAll(t.ctx, t.Keys, options...)
	case t.Call == "try_acquire":
		return t.broker.TryAcquire(t.ctx, t.Key, options[1:]...)
	}
	// With the plain context, the next call starts only after the waiter is stored.
	waiter, err := t.broker.Enqueue(t.ctx.Context, t.Key, options...)
	if err != nil {
		return nil, err
	}
	t.state.waiter = waiter
	t.ctx.waiting()
	return waiter.Wait()
}

// enterTicket starts an unscoped hold or a block on a plain ticket, which lasts until its exit or the end of the session.
func (t task) enterTicket(options []ticketing.AcquireOption) (locks held, err error) {
	if t.Call == "acquire_all" {
		locks, err = t.broker.AcquireAll(t.ctx, t.Keys, options...)
	} else {
		locks, err = t.broker.Acquire(t.ctx, t.Key, options...)
	}
	if err != nil {
		return nil, err
	}
	exit := locks.Release
	if !t.Unscoped {
		exit, err = locks.Exit, locks.Enter()
	}
	t.state.Lock()
	defer t.state.Unlock()
	t.state.exit = exit
	context.AfterFunc(t.session, func() { _ = exit() })
	return locks, err
}

func (t task) holdOptions() (options []ticketing.AcquireOption) {
	add := func(option func(time.Duration) ticketing.AcquireOption, d duration) {
		if d.isSet {
			options = append(options, option(d.Duration))
		}
	}
	add(ticketing.Wait, t.Wait)
	add(ticketing.Lease, t.Lease)
	add(ticketing.MinRemaining, t.MinRemaining)
	add(ticketing.HoldAtLeast, t.HoldAtLeast)
	add(ticketing.Keep, t.Keep)
	return options
}

func (t task) campaignOptions() (options []ticketing.AcquireOption) {
	if t.Wait.isSet {
		options = append(options, ticketing.Wait(t.Wait.Duration))
	}
	if t.Lease.isSet {
		options = append(options, ticketing.Lease(t.Lease.Duration))
	}
	if t.Deadline.isSet {
		options = append(options, ticketing.Deadline(t.Deadline.Duration))
	}
	return options
}

func (t task) startElector() (err error) {
	t.state.Lock()
	defer t.state.Unlock()
	terms := make(chan term)
	t.state.terms = terms
	t.state.elector, err = t.broker.Elector(t.Key, t.Value, func(_ context.Context, ticket *ticketing.Ticket) error {
		running, end := context.WithCancel(t.session)
		select {
		case terms <- term{ticket, end}:
		case <-running.Done():
		}
		<-running.Done()
		return nil
	}, t.campaignOptions()...)
	if err != nil {
		return err
	}
	return t.state.elector.Start()
}

// enter starts a block that runs until its exit or the end of the session.
func (t task) enter(options []ticketing.AcquireOption) (held, error) {
	entered, ended := make(chan held), make(chan error, 1)
	running, stop := context.WithCancel(t.session)
	failure := make(chan error, 1)
	work := func(locks held) error {
		entered <- locks
		select {
		case <-running.Done():
			return nil
		case err := <-failure:
			return err
		}
	}
	t.state.exit = func() error { stop(); return <-ended }
	t.state.fail = func() error { t.state.failed.Store(true); failure <- errBlock; return <-ended }
	go func() {
		workWithOne := func(_ context.Context, lock *ticketing.Ticket) error { return work(lock) }
		switch {
		case t.Call == "acquire_all":
			ended <- t.broker.HoldAll(t.ctx, t.Keys, func(_ context.Context, locks *ticketing.Tickets) error { return work(locks) }, options...)
		case t.Call == "campaign":
			ended <- t.broker.Campaign(t.ctx, t.Key, t.Value, workWithOne, options...)
		case t.Try:
			ran, err := t.broker.TryHold(t.ctx, t.Key, workWithOne, options...)
			if !ran && err == nil {
				err = errSkipped
			}
			ended <- err
		default:
			ended <- t.broker.Hold(t.ctx, t.Key, workWithOne, options...)
		}
	}()
	select {
	case locks := <-entered:
		return locks, nil
	case err := <-ended:
		return nil, err
	}
}

func (t task) adopt() (held, error) {
	if data := []byte(t.Grant); json.Valid(data) && data[0] == '[' {
		var grants []ticketing.Grant
		if err := json.Unmarshal(data, &grants); err != nil {
			return nil, err
		}
		return t.broker.AdoptAll(t.ctx, grants, t.Lease.Duration)
	}
	var grant ticketing.Grant
	if err := grant.UnmarshalJSON([]byte(t.Grant)); err != nil {
		return nil, err
	}
	return t.broker.Adopt(t.ctx, grant, t.Lease.Duration)
}

// store saves the locks or the error for later calls, and returns the outcome.
func (t task) store(locks held, err error) outcome {
	t.state.Lock()
	defer t.state.Unlock()
	if err != nil {
		t.state.err, _ = errors.AsType[*ticketing.Error](err)
		return failure(err)
	}
	t.state.held = locks
	o := outcome{"remaining_ms": milliseconds(locks.Remaining())}
	switch locks := locks.(type) {
	case *ticketing.Ticket:
		o["kind"], o["domain"] = "ticket", nullable(locks.Domain())
		o["token"], o["owner"] = fmt.Sprint(locks.Token()), fmt.Sprint(locks.Owner())
		o["generation"], o["slot"] = fmt.Sprint(locks.Generation()), locks.Slot()
	case *ticketing.Tickets:
		var tokens [][2]string
		for _, grant := range locks.Grants() {
			tokens = append(tokens, [2]string{grant.Key, fmt.Sprint(locks.Token(grant.Key))})
		}
		o["kind"], o["domain"], o["tokens"] = "tickets", nullable(locks.Domain()), tokens
	}
	return o
}

// Package qiang is the first API of the client for the qiang flash-sale engine. It wraps [qiang/v2],
// and so shares its behaviour. Its structs never gain fields. New programs should import v2.
package qiang

import (
	"context"
	"crypto/tls"
	"iter"
	"log/slog"
	"time"

	v2 "qiang/v2"
)

// Config configures a Client. Only Nodes is required.
type Config struct {
	// Nodes has the URL of each node, such as http://10.0.0.1:7400.
	Nodes []string
	// Token is the bearer token.
	Token string
	// TLS can name a private CA, for example.
	TLS *tls.Config
	// Timeout is the deadline of a call whose context has none. It includes all retries.
	// The default is 10 s.
	Timeout time.Duration
	// HedgeDelay is how long a node may be silent before a health check, and how long that check
	// may take. The default is 300 ms.
	HedgeDelay time.Duration
	// KeepAbandoned has no effect, because abandoned grabs are always kept. See [v2.Config] for more.
	KeepAbandoned bool
	// Logger receives failures of background work. The default is slog.Default().
	Logger *slog.Logger
}

// Client is a client for one cluster. Share it among all goroutines: only the calls of one client
// are batched together.
type Client struct {
	client *v2.Client
}

// NewClient checks the configuration. It does not connect yet.
func NewClient(config Config) (*Client, error) {
	client, err := v2.NewClient(convert[v2.Config](config))
	if err != nil {
		return nil, err
	}
	return &Client{client}, nil
}

// V2 returns the wrapped client, which has the newer methods and fields. The calls of both clients
// share batches, and closing one closes both.
func (c *Client) V2() *v2.Client { return c.client }

// Close calls [v2.Client.Close].
func (c *Client) Close() error { return c.client.Close() }

// Grab calls [v2.Client.Grab].
func (c *Client) Grab(ctx context.Context, grab Grab) (GrabResult, error) {
	granted, err := c.client.Grab(ctx, convertGrab(grab))
	return convertGrabResult(granted), convertError(err)
}

// GrabOrWait calls [v2.Client.GrabOrWait].
func (c *Client) GrabOrWait(ctx context.Context, grab Grab) (GrabOrWaitResult, error) {
	return result[GrabOrWaitResult](c.client.GrabOrWait(ctx, convertGrab(grab)))
}

// Confirm calls [v2.Client.Confirm].
func (c *Client) Confirm(ctx context.Context, orderID string) (OrderResult, error) {
	return result[OrderResult](c.client.Confirm(ctx, orderID))
}

// Cancel calls [v2.Client.Cancel].
func (c *Client) Cancel(ctx context.Context, orderID string, cancel Cancel) (OrderResult, error) {
	return result[OrderResult](c.client.Cancel(ctx, orderID, convert[v2.Cancel](cancel)))
}

// GetOrder calls [v2.Client.GetOrder].
func (c *Client) GetOrder(ctx context.Context, orderID string) (Order, error) {
	return result[Order](c.client.GetOrder(ctx, orderID))
}

// ChangeOrder calls [v2.Client.ChangeOrder].
func (c *Client) ChangeOrder(ctx context.Context, orderID string, change OrderChange) (OrderResult, error) {
	return result[OrderResult](c.client.ChangeOrder(ctx, orderID, convert[v2.OrderChange](change)))
}

// ListOrders calls [v2.Client.ListOrders].
func (c *Client) ListOrders(ctx context.Context, filter OrderFilter) iter.Seq2[Order, error] {
	return results[Order](c.client.ListOrders(ctx, convert[v2.OrderFilter](filter)))
}

// CreatePromotion calls [v2.Client.CreatePromotion].
func (c *Client) CreatePromotion(ctx context.Context, promotion NewPromotion) (Promotion, error) {
	return result[Promotion](c.client.CreatePromotion(ctx, convert[v2.NewPromotion](promotion)))
}

// GetPromotion calls [v2.Client.GetPromotion].
func (c *Client) GetPromotion(ctx context.Context, id string) (Promotion, error) {
	return result[Promotion](c.client.GetPromotion(ctx, id))
}

// ListPromotions calls [v2.Client.ListPromotions].
func (c *Client) ListPromotions(ctx context.Context, filter PromotionFilter) iter.Seq2[Promotion, error] {
	return results[Promotion](c.client.ListPromotions(ctx, convert[v2.PromotionFilter](filter)))
}

// StopPromotion calls [v2.Client.StopPromotion].
func (c *Client) StopPromotion(ctx context.Context, id string) (Promotion, error) {
	return result[Promotion](c.client.StopPromotion(ctx, id))
}

// ResumePromotion calls [v2.Client.ResumePromotion].
func (c *Client) ResumePromotion(ctx context.Context, id string) (Promotion, error) {
	return result[Promotion](c.client.ResumePromotion(ctx, id))
}

// CallOffPromotion calls [v2.Client.CallOffPromotion].
func (c *Client) CallOffPromotion(ctx context.Context, id string, refund bool) (Promotion, error) {
	return result[Promotion](c.client.CallOffPromotion(ctx, id, refund))
}

// DeletePromotion calls [v2.Client.DeletePromotion].
func (c *Client) DeletePromotion(ctx context.Context, id string) (Promotion, error) {
	return result[Promotion](c.client.DeletePromotion(ctx, id))
}

// Availability calls [v2.Client.Availability].
func (c *Client) Availability(ctx context.Context, promotionID string) (Availability, error) {
	return result[Availability](c.client.Availability(ctx, promotionID))
}

export declare function sendReceipt(invoice: string, idempotencyKey: string): Promise<{ id: string }>;

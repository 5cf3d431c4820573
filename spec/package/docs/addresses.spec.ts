import { Addresses } from "./addresses.js";

describe("the addresses of examples", () => {
  it("never share a port, although nothing listens on them yet", async () => {
    const ports = new Set<string>();
    // Among so many independent draws, two would almost always be equal.
    for (let i = 0; i < 450; i += 1) ports.add(await new Addresses().translate("127.0.0.1:7101"));
    expect(ports.size).toBe(450);
  });
});

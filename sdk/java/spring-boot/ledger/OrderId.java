package ledger;

/** It has no toString, but Spring converts it to text because of its constructor. */
public class OrderId {
    public final String text;

    /** Keeps the text. */
    public OrderId(String text) {
        this.text = text;
    }
}

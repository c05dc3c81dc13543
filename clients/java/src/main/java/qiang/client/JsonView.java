package qiang.client;

import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Objects;

/** An immutable object of the API. A field that the node did not send is null, empty, 0 or false. */
public abstract class JsonView {
    /** Never changed or exposed, so a view can be shared among threads. */
    final JsonObject json;

    JsonView(JsonObject json) {
        this.json = json;
    }

    /** An older node rejects a field that it does not know, even if its value is null. */
    Map<String, Object> toJson() {
        Map<String, Object> fields = new LinkedHashMap<>(json.toMap());
        fields.values().removeIf(Objects::isNull);
        return fields;
    }

    /** A field that is null equals one that is absent. */
    @Override
    public final boolean equals(Object other) {
        return other instanceof JsonView view && getClass() == view.getClass() && toJson().equals(view.toJson());
    }

    @Override
    public final int hashCode() {
        return toJson().hashCode();
    }

    /** The fields as JSON. */
    @Override
    public final String toString() {
        return Encoding.json(json.fields());
    }
}

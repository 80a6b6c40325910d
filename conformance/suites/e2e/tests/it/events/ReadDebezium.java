import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import org.apache.flink.api.common.functions.util.ListCollector;
import org.apache.flink.formats.common.TimestampFormat;
import org.apache.flink.formats.json.debezium.DebeziumJsonDeserializationSchema;
import org.apache.flink.table.data.RowData;
import org.apache.flink.table.data.conversion.DataStructureConverters;
import org.apache.flink.table.runtime.typeutils.InternalTypeInfo;
import org.apache.flink.table.types.logical.utils.LogicalTypeParser;
import org.apache.flink.table.types.utils.TypeConversions;

/** Prints the rows that Flink's `debezium-json` format reads. Arguments: a row type, and events. */
class ReadDebezium {
  public static void main(String[] arguments) throws Exception {
    var loader = ReadDebezium.class.getClassLoader();
    var type = TypeConversions.fromLogicalToDataType(LogicalTypeParser.parse(arguments[0], loader));
    InternalTypeInfo<RowData> info = InternalTypeInfo.of(type.getLogicalType());
    var parser =
        new DebeziumJsonDeserializationSchema(
            type, List.of(), info, false, false, TimestampFormat.ISO_8601);
    parser.open(null);
    var rows = new ArrayList<RowData>();
    for (var event : List.of(arguments).subList(1, arguments.length)) {
      parser.deserialize(event.getBytes(StandardCharsets.UTF_8), new ListCollector<>(rows));
    }
    var converter = DataStructureConverters.getConverter(type);
    converter.open(loader);
    rows.forEach(row -> System.out.println(converter.toExternal(row)));
  }
}
